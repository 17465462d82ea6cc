# expect: spec.tiers[0].name: "Hot" is not allowed: it must be a name of 1 to 24 characters
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  tiers:
  - name: Hot
