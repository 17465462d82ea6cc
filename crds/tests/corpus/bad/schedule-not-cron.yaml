# expect: spec.schedule
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: demo
spec:
  cluster: demo
  schedule: every night
  destination: {url: "s3://bucket"}
