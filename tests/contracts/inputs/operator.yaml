# The objects of the mock API server. Together they make the operator export every metric of a cluster.
- apiVersion: thermocline.dev/v1alpha1
  kind: StorageCluster
  metadata: {name: demo, namespace: default, uid: cluster, resourceVersion: "1"}
  spec: {version: 0.1.0}
  status: {imbalancePercent: 25, movesBack: 2}
- apiVersion: thermocline.dev/v1alpha1
  kind: StorageTier
  metadata: {name: hot, namespace: default, uid: tier, resourceVersion: "1"}
  spec: {cluster: demo, rank: 0, medium: NVMe, size: 1Gi}
