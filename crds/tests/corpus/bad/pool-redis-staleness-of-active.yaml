# expect: redisMaxStaleness applies only to an Edge pool
# not by the API server
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, tiers: [{name: hot}], redisMaxStaleness: 1s}
