# expect: secretName and roleSecrets cannot be combined
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  tls: {mode: Secret, secretName: tls, roleSecrets: {operator: a, active: b, edge: c, validator: d}}
