# expect: at least 1 for data 1
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 0
  tiers:
  - name: hot
