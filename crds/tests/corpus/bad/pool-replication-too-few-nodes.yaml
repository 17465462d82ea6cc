# expect: replicas must be at least 3 for replication.data 2 (the default) or 3
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 2
  tiers:
  - name: hot
