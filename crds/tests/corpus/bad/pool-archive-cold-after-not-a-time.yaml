# expect: spec.archive.coldAfter
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, tiers: [{name: hot}], archive: {pool: ledger, coldAfter: 1h30}}
