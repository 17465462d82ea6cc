# expect: metadata.name must have
apiVersion: thermocline.dev/v1alpha1
kind: Backup
metadata:
  name: my.backup
spec:
  cluster: demo
  destination: {url: "s3://bucket"}
