# expect: 2 data replicas need a witness
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  replication:
    data: 2
    witness: false
  tiers:
  - name: hot
