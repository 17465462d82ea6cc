# expect: spec.cluster
apiVersion: thermocline.dev/v1alpha1
kind: StorageUser
metadata:
  name: app
spec:
  cluster: Demo
  passwordSecretRef: {name: app}
