# expect: must be at least 1m
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, layer: Authority, replicas: 4, historyRetention: 59s, tiers: [{name: hot}]}
