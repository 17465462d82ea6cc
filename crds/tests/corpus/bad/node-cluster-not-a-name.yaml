# expect: spec.cluster: "Demo" is not allowed: it must be a name of 1 to 40 characters
apiVersion: thermocline.dev/v1alpha1
kind: StorageNode
metadata:
  name: main-0
spec:
  cluster: Demo
  pool: main
