# expect: spec.cluster: is required
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: demo
spec:
  schedule: "@daily"
  destination: {url: "s3://bucket"}
