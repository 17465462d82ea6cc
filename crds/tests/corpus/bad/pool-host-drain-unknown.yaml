# expect: spec.onHostDrain
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  onHostDrain: Never
  tiers:
  - name: hot
