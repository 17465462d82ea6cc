# expect: replicas must be 4
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, layer: Authority, tiers: [{name: hot}]}
