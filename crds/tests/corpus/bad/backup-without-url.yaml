# expect: spec.destination.url: is required
apiVersion: thermocline.dev/v1alpha1
kind: Backup
metadata:
  name: demo
spec:
  cluster: demo
  destination: {region: eu-west-1}
