# expect: spec.redisMaxStaleness
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: eu}
spec: {cluster: demo, layer: Edge, region: eu, redisMaxStaleness: 1h30}
