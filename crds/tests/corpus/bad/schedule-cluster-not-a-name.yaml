# expect: spec.cluster
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: demo
spec:
  cluster: Demo
  schedule: "@daily"
  destination: {url: "s3://bucket"}
