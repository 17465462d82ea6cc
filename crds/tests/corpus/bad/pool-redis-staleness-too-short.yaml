# expect: must be at least 100ms
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: eu}
spec: {cluster: demo, layer: Edge, region: eu, redisMaxStaleness: 99ms}
