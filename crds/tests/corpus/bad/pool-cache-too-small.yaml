# expect: must be at least 1Mi
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, layer: Edge, region: eu, cacheSize: 1023Ki}
