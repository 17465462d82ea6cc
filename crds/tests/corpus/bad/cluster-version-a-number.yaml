# expect: spec.version: must be a string (put quotes around a number), not a number
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1
