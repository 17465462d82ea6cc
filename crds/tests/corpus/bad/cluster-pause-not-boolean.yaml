# expect: spec.pause: must be true or false, not a string
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  pause: yes please
