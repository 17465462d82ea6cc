apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  tls: {mode: Generated, extraNames: [kv.example.com, "2001:db8::1"], certificateLifetime: 720h}
  auth: {required: true}
  networkPolicy: {clients: [{namespaceName: apps, podLabels: {app: shop}}, {cidr: 203.0.113.0/24}]}
  trafficDistribution: PreferClose
  externalService: {type: LoadBalancer, loadBalancerSourceRanges: [203.0.113.0/24]}
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageUser
metadata:
  name: app
spec:
  cluster: demo
  passwordSecretRef: {name: app}
  permissions: [{prefix: app/, access: ReadWrite}, {prefix: "", access: Read}]
