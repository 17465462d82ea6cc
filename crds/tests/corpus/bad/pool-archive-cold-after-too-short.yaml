# expect: must be at least 1s
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, tiers: [{name: hot}], archive: {pool: ledger, coldAfter: 999ms}}
