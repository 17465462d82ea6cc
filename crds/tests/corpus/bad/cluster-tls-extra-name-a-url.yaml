# expect: spec.tls.extraNames[0]
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  tls: {extraNames: ["https://kv.example.com"]}
