# expect: spec.passwordSecretRef.name: is required
apiVersion: thermocline.dev/v1alpha1
kind: StorageUser
metadata:
  name: app
spec:
  cluster: demo
  passwordSecretRef: {key: password}
