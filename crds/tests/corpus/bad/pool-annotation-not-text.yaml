# expect: ["example.com/ticket"]: must be a string: put quotes around it
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
  annotations:
    example.com/ticket: 7
spec:
  cluster: demo
  replicas: 3
  tiers:
  - name: hot
