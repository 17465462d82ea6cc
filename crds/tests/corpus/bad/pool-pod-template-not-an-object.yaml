# expect: spec.podTemplate: must be an object, not a string
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  podTemplate: "nodeSelector"
  tiers:
  - name: hot
