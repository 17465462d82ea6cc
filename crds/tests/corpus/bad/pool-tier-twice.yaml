# expect: spec.tiers[1]: duplicate name
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  tiers:
  - name: hot
  - name: hot
    size: 1Gi
