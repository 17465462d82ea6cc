# expect: spec.cluster: "Demo" is not allowed: it must be a name of 1 to 40 characters
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: Demo
  replicas: 3
  tiers:
  - name: hot
