# Three Active nodes with three tiers, and an Authority cell that keeps every version. See README.md.
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.3.0
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
spec:
  cluster: demo
  rank: 0
  medium: NVMe
  size: 1Gi
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: warm
spec:
  cluster: demo
  rank: 5
  medium: SSD
  size: 2Gi
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: cold
spec:
  cluster: demo
  rank: 10
  medium: HDD
  size: 4Gi
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  tiers:
    - name: hot
    - name: warm
    - name: cold
  archive:
    pool: ledger
  resources:
    limits:
      memory: 512Mi
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: ledger
spec:
  cluster: demo
  layer: Authority
  replicas: 4
  tiers:
    - name: cold
  resources:
    limits:
      memory: 512Mi
---
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: chain
spec:
  cluster: demo
  prefixes:
    - name: state
      prefix: state/
      slowestTier: hot
    - name: blocks
      prefix: block/
      fastestTier: warm
