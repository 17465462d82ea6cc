# expect: spec.cluster: is required
apiVersion: thermocline.dev/v1alpha1
kind: StorageUser
metadata:
  name: app
spec:
  passwordSecretRef: {name: app}
