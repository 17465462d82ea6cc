# A second pool for the quickstart cluster: three nodes on hosts without a slow disk. Shards are spread over both pools.
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: flash
spec:
  cluster: demo
  replicas: 3
  tiers:
    - name: hot
    - name: warm
  resources:
    limits:
      memory: 512Mi
