# expect: spec.historyRetention
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, layer: Authority, replicas: 4, historyRetention: 1h30, tiers: [{name: hot}]}
