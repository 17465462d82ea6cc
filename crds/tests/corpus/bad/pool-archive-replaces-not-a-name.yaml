# expect: spec.archive.replaces
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, tiers: [{name: hot}], archive: {pool: ledger, replaces: Old}}
