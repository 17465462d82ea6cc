# expect: it must be one of Read, ReadWrite
apiVersion: thermocline.dev/v1alpha1
kind: StorageUser
metadata:
  name: app
spec:
  cluster: demo
  passwordSecretRef: {name: app}
  permissions: [{prefix: app/, access: Write}]
