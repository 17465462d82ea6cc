# expect: onHostDrain applies only to an Active pool
# not by the API server
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 4
  layer: Authority
  onHostDrain: Evacuate
  tiers:
  - name: hot
