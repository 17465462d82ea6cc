# expect: historyRetention applies only
# not by the API server
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, historyRetention: 1h, tiers: [{name: hot}]}
