# expect: access: is required
apiVersion: thermocline.dev/v1alpha1
kind: StorageUser
metadata:
  name: app
spec:
  cluster: demo
  passwordSecretRef: {name: app}
  permissions: [{prefix: app/}]
