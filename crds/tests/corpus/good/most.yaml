apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  pause: true
  deletionPolicy: Delete
  deletionConfirmation: demo
  listeners:
    kv: 1024
    admin: 1025
    http: 65535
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
  reserve: 16Mi
  watermarks:
    highPercent: 90
    lowPercent: 70
  objective:
    readP99: 500ms
  profile:
    cache: 16Gi
    writeBuffer: 512Mi
    filter: Ribbon
    filterBits: 1
    compression: Zstd
    compressionLevel: 19
    compressionDictionary: 16Ki
    compressionPerLevel:
    - level: 0
      compression: None
    - level: 6
      compression: LZ4
    blockSize: 64Ki
    openFiles: 16
  costPerGiBMonth: 0
  throttle: 60Mi
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: cold
spec:
  cluster: demo
  rank: 20
  medium: HDD
  size: 1Gi
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  replication:
    data: 2
    witness: true
    shardSize: 1Mi
  tiers:
  - name: hot
    size: 48Mi
    storageClassName: fast
  - name: cold
  resources:
    limits:
      memory: 512Mi
  spread:
    zones: Required
    machines: Preferred
  podTemplate:
    metadata:
      labels:
        team: storage
    spec:
      nodeSelector:
        disks: local
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageNode
metadata:
  name: main-0
spec:
  cluster: demo
  pool: main
---
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
  pools:
  - main
  prefixes:
  - {name: state, prefix: state/, fastestTier: hot, slowestTier: hot, maxSize: 1Gi}
  - {name: binary, prefixBase64: /gA=, maxSize: 1048576}
  temperatures:
    hot:
      reads: 1000
      per: 24h
      readWithin: 1h
  triggers:
    disabled:
    - NetworkOptimization
    - HotDataReplication
    diskUsagePercent: 100
    cpuPercent: 1
    ioPercent: 100
    hotKeys: 1
    coldKeys: 1000000
    nodeLostAfter: 10s
    crossZoneLatency: 1ms
    imbalancePercent: 200
  cooldown: 30s
  budget:
    bytesPerSecond: 64Mi
    bytesPerDay: 100Gi
    movesPerNode: 1
    movesPerCluster: 100
    movesPerShard: 1
  windows:
  - from: "22:00"
    to: "06:00"
  - days:
    - Saturday
    - Sunday
    from: "00:00"
    to: "00:00"
  hysteresis: 1
