apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata: {name: demo}
spec: {version: VERSION}
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata: {name: hot}
spec: {cluster: demo, rank: 0, medium: NVMe, size: 128Mi, reserve: 4Mi, profile: {writeBuffer: 4Mi, cache: 8Mi}}
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata: {name: cold}
spec: {cluster: demo, rank: 20, medium: HDD, size: 1Gi, reserve: 4Mi, throttle: 100Mi, profile: {writeBuffer: 4Mi, cache: 4Mi}}
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec:
  cluster: demo
  replicas: 3
  tiers: [{name: hot}, {name: cold}]
  resources: {limits: {memory: 256Mi}}
---
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata: {name: policy}
spec: {cluster: demo}
