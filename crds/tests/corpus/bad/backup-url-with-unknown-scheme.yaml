# expect: spec.destination.url
apiVersion: thermocline.dev/v1alpha1
kind: Backup
metadata:
  name: demo
spec:
  cluster: demo
  destination: {url: "ftp://host/backups"}
