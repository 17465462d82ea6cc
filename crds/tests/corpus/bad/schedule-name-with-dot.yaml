# expect: metadata.name must have
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: my.backup
spec:
  cluster: demo
  schedule: "@daily"
  destination: {url: "s3://bucket"}
