# expect: spec.schedule: is required
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: demo
spec:
  cluster: demo
  destination: {url: "s3://bucket"}
