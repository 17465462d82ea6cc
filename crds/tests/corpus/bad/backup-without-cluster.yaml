# expect: spec.cluster: is required
apiVersion: thermocline.dev/v1alpha1
kind: Backup
metadata:
  name: demo
spec:
  destination: {url: "s3://bucket"}
