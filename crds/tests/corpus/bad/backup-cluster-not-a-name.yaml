# expect: spec.cluster
apiVersion: thermocline.dev/v1alpha1
kind: Backup
metadata:
  name: demo
spec:
  cluster: Demo
  destination: {url: "s3://bucket"}
