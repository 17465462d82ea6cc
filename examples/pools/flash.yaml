# Three more nodes for the quick start, on machines without a slow disk. Its shards may be on the nodes of either pool.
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
