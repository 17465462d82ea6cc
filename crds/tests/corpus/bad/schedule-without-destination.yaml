# expect: spec.destination: is required
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: demo
spec:
  cluster: demo
  schedule: "@daily"
