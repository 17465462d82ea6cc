# Three nodes with the default replication, for `make bench-consensus` and the bulk and TLS loads. Nothing moves by itself.
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: bench
spec:
  version: 0.1.0
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
spec:
  cluster: bench
  rank: 0
  medium: NVMe
  size: 16Gi
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: bench
  replicas: 3
  tiers:
    - name: hot
  resources:
    limits:
      memory: 1Gi
---
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: still
spec:
  cluster: bench
  mode: Paused
