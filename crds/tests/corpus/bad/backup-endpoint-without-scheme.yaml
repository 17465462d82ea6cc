# expect: spec.destination.endpoint
apiVersion: thermocline.dev/v1alpha1
kind: Backup
metadata:
  name: demo
spec:
  cluster: demo
  destination: {url: "s3://bucket", endpoint: minio}
