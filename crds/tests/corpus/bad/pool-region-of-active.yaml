# expect: apply only to an Edge pool
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, region: eu, tiers: [{name: hot}]}
