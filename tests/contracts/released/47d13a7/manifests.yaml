#### examples/quickstart
# A cluster on one machine: three nodes, three tiers each. Start it with
#   thermoctl local up -f examples/quickstart
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
---
# When data moves between media and between nodes. These are the defaults, written out: what is read more than 1000 times a day
# and was read within the hour belongs to hot, more than 100 times and within the day to warm, the rest to cold.
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
  tiering: Auto
  temperatures:
    hot:
      reads: 1000
      per: 24h
      readWithin: 1h
    warm:
      reads: 100
      per: 24h
      readWithin: 24h
  evaluationInterval: 1h
  hysteresis: 2
  minResidency: 10m
  # Between nodes: what can wait is proposed, and begins once a person approves it. `Auto` lets it begin by itself.
  mode: Propose
  triggers:
    diskUsagePercent: 85
    cpuPercent: 80
    ioPercent: 90
    hotKeys: 100
    coldKeys: 10000
    nodeLostAfter: 30s
    crossZoneLatency: 100ms
    imbalancePercent: 20
  cooldown: 1m
  budget:
    movesPerNode: 2
    movesPerCluster: 8
    movesPerShard: 4
  # At night only, in UTC:
  # windows:
  #   - from: "22:00"
  #     to: "06:00"
---
# Three like nodes. They keep every record twice, on two of them, and the third one votes, so that any of them can be lost.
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
  resources:
    limits:
      memory: 512Mi
---
# The three media, fastest first. On a laptop all of them are folders of one disk: `throttle` holds the slower ones to what
# such media reach, so that the difference shows. Leave it out where each tier has a device of its own.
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
  rank: 10
  medium: SSD
  size: 2Gi
  throttle: 200Mi
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: cold
spec:
  cluster: demo
  rank: 20
  medium: HDD
  size: 4Gi
  throttle: 60Mi
#### examples/make-run
# What `make run` starts: capacities so small and intervals so short that tiering happens before one's eyes.
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
---
# The same idea as in the quick start with hours made seconds: what was read at least a few times in the last half minute is
# hot, what was read at all in the last minute is warm.
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
  # Copies that are lost come back, and nodes are balanced, without a hand.
  mode: Auto
  tiering: Auto
  temperatures:
    hot:
      reads: 3
      per: 30s
      readWithin: 20s
    warm:
      reads: 1
      per: 60s
      readWithin: 60s
  evaluationInterval: 5s
  hysteresis: 2
  minResidency: 5s
  budget:
    bytesPerSecond: 64Mi
---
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
---
# About 150 MB are loaded, each record on two of three nodes, 100 MB a node: more than hot may hold, so that the fastest tier
# overflows at once and only what is read stays there. The slower tiers are held to what an SSD on a bus and a rotating disk
# reach.
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
spec:
  cluster: demo
  rank: 0
  medium: NVMe
  size: 48Mi
  reserve: 4Mi
  profile:
    writeBuffer: 4Mi
    cache: 16Mi
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: warm
spec:
  cluster: demo
  rank: 10
  medium: SSD
  size: 128Mi
  reserve: 4Mi
  throttle: 60Mi
  profile:
    writeBuffer: 4Mi
    cache: 8Mi
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: cold
spec:
  cluster: demo
  rank: 20
  medium: HDD
  size: 2Gi
  reserve: 4Mi
  throttle: 20Mi
  profile:
    writeBuffer: 4Mi
    cache: 4Mi
#### examples/load/policy.yaml
# The quick start's policy with hours made seconds, so that data is seen to move within minutes: what was read at least a few times in the
# last half minute is hot, what was read at all in the last minute is warm.
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
  tiering: Auto
  temperatures:
    hot:
      reads: 3
      per: 30s
      readWithin: 20s
    warm:
      reads: 1
      per: 60s
      readWithin: 60s
  evaluationInterval: 5s
  minResidency: 5s
#### examples/migrations/archive-logs.yaml
# One move by hand: every key that begins with logs/ goes to the cold tier. Apply it with
#   thermoctl apply -f examples/migrations/archive-logs.yaml
# and change `desired` to Pause or Cancel to hold or end it.
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: demo
  kind: ChangeTier
  range:
    prefix: logs/
  toTier: cold
  desired: Run
#### examples/migrations/move-a-replica.yaml
# One move between nodes by hand: the replica of shard 1 goes from one node to another.
# `thermoctl get tcm` shows how far it is; `desired` pauses or, until the members of the shard change, cancels it.
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: move-a-replica
spec:
  cluster: demo
  kind: MoveReplica
  shard: 1
  from: main-0
  to: main-3
  bytesPerSecond: 32Mi
  desired: Run
#### examples/migrations/warm-up-a-range.yaml
# A range between two keys, given as bytes in Base64 (0x00 up to 0x80), up to the warm tier and not faster than 8 MiB/s a node.
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: warm-up-a-range
spec:
  cluster: demo
  kind: ChangeTier
  range:
    startBase64: AA==
    endBase64: gA==
  toTier: warm
  bytesPerSecond: 8Mi
#### examples/pools/flash.yaml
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
#### crds/tests/corpus/good/as-read-from-a-server.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
status:
  observedGeneration: 3
  nodes: 3/3
#### crds/tests/corpus/good/empty-documents.yaml
---
---
# nothing
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
---
#### crds/tests/corpus/good/flow.yaml
{apiVersion: thermocline.dev/v1alpha1, kind: StorageCluster, metadata: {name: demo}, spec: {version: 0.1.0}}
---
{apiVersion: thermocline.dev/v1alpha1, kind: StorageTier, metadata: {name: hot}, spec: {cluster: demo, rank: 0, medium: NVMe, size: 1Gi}}
#### crds/tests/corpus/good/least.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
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
  tiers:
  - name: hot
---
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: demo
  kind: ChangeTier
  range:
    prefix: logs/
  toTier: cold
#### crds/tests/corpus/good/most.yaml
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
#### crds/tests/corpus/good/moves-between-nodes.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m0
spec:
  cluster: demo
  kind: MoveReplica
  shard: 7
  from: main-0
  to: main-2
  priority: Critical
  reason: NodeFailure
  approved: true
  desired: Pause
  bytesPerSecond: 1Mi
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m1
spec:
  cluster: demo
  kind: MoveReplica
  shard: 7
  from: main-0
  to: main-0
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m2
spec:
  cluster: demo
  kind: AddReplica
  shard: 7
  to: main-2
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m3
spec:
  cluster: demo
  kind: AddReplica
  shard: 7
  to: main-2
  role: Witness
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m3-reader
spec:
  cluster: demo
  kind: AddReplica
  shard: 7
  to: main-3
  role: Reader
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m4
spec:
  cluster: demo
  kind: RemoveReplica
  shard: 7
  from: main-2
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m5
spec:
  cluster: demo
  kind: TransferLeader
  shard: 7
  to: main-2
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m6
spec:
  cluster: demo
  kind: TransferLeader
  shard: 7
  to: main-2
  from: main-0
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m7
spec:
  cluster: demo
  kind: SplitShard
  shard: 7
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m8
spec:
  cluster: demo
  kind: SplitShard
  shard: 7
  at: m
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m9
spec:
  cluster: demo
  kind: SplitShard
  shard: 7
  atBase64: /w==
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m10
spec:
  cluster: demo
  kind: MoveReplica
  shard: 0
  from: main-0
  to: main-2
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata:
  name: m11
spec:
  cluster: demo
  kind: MergeShards
  shard: 7
#### crds/tests/corpus/good/null-is-left-out.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  durability: null
  listeners:
#### crds/tests/corpus/good/one-node.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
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
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 1
  replication:
    data: 1
    witness: false
  tiers:
  - name: hot
#### crds/tests/corpus/good/range-0.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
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
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: demo
  kind: ChangeTier
  range:
    prefix: ''
  toTier: cold
#### crds/tests/corpus/good/range-1.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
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
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: demo
  kind: ChangeTier
  range:
    prefixBase64: /w==
  toTier: cold
#### crds/tests/corpus/good/range-2.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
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
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: demo
  kind: ChangeTier
  range:
    start: a
  toTier: cold
#### crds/tests/corpus/good/range-3.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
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
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: demo
  kind: ChangeTier
  range:
    end: b
  toTier: cold
#### crds/tests/corpus/good/range-4.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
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
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: demo
  kind: ChangeTier
  range:
    start: a
    end: b
  toTier: cold
#### crds/tests/corpus/good/range-5.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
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
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: demo
  kind: ChangeTier
  range:
    startBase64: AAA=
    endBase64: //8=
  toTier: cold
#### crds/tests/corpus/good/range-6.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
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
kind: Migration
metadata:
  name: archive-logs
spec:
  cluster: demo
  kind: ChangeTier
  range:
    start: a
    endBase64: /w==
  toTier: cold
#### crds/tests/corpus/good/replicated.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  listeners:
    peer: 7500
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
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 5
  replication:
    data: 5
  tiers:
  - name: hot
