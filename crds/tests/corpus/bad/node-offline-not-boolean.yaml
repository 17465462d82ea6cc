# expect: spec.offline: must be true or false, not a string
apiVersion: thermocline.dev/v1alpha1
kind: StorageNode
metadata:
  name: main-0
spec:
  cluster: demo
  pool: main
  offline: often
