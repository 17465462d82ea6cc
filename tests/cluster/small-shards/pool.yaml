# Three like nodes that keep every shard twice, and the end of its log a third time. Shards are small, so that there are some to
# balance.
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  replication:
    shardSize: 4Mi
  tiers:
    - name: hot
    - name: warm
    - name: cold
  resources:
    limits:
      memory: 256Mi
