# expect: cidr cannot be combined
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  networkPolicy: {clients: [{cidr: 10.0.0.0/8, namespaceName: apps}]}
