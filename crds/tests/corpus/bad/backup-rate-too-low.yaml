# expect: spec.bytesPerSecond: must be at least 1Ki
apiVersion: thermocline.dev/v1alpha1
kind: Backup
metadata:
  name: demo
spec:
  cluster: demo
  destination: {url: "s3://bucket"}
  bytesPerSecond: 100
