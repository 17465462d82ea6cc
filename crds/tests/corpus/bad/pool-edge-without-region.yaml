# expect: an Edge pool needs a region
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, layer: Edge}
