# expect: spec.destination.credentialsSecretRef.name: is required
apiVersion: thermocline.dev/v1alpha1
kind: Backup
metadata:
  name: demo
spec:
  cluster: demo
  destination: {url: "s3://bucket", credentialsSecretRef: {}}
