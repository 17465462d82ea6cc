# expect: apply only to mode Generated
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  tls: {mode: Secret, secretName: tls, extraNames: [kv.example.com]}
