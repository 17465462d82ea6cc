# expect: spec.spread.minMachines
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  spread:
    minMachines: 1025
  tiers:
  - name: hot
