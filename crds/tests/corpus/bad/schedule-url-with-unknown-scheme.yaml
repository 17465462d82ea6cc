# expect: spec.destination.url
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: demo
spec:
  cluster: demo
  schedule: "@daily"
  destination: {url: "ftp://host/backups"}
