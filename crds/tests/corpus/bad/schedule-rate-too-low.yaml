# expect: spec.bytesPerSecond: must be at least 1Ki
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: demo
spec:
  cluster: demo
  schedule: "@daily"
  destination: {url: "s3://bucket"}
  bytesPerSecond: 100
