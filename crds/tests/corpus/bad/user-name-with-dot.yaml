# expect: metadata.name must have
apiVersion: thermocline.dev/v1alpha1
kind: StorageUser
metadata:
  name: my.app
spec:
  cluster: demo
  passwordSecretRef: {name: app}
