# expect: set keepLast, keepFor or both
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: demo
spec:
  cluster: demo
  schedule: "@daily"
  destination: {url: "s3://bucket"}
  retention: {}
