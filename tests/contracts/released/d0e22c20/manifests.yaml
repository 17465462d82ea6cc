#### examples/quickstart
# A cluster of three nodes with three tiers each. Start it as a local cluster with
#   thermoctl local up -f examples/quickstart
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.2.0
  listeners:
    # The Redis protocol, on every node. Remove `listeners` to turn it off.
    redis: 6379
---
# The rules for tier moves and shard moves. All values shown are the defaults, except for the mode.
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
  # Each tier holds the hottest data that fits under its low watermark. A record that a slower tier serves a few times is copied up
  # at once; over the high watermark the coldest records move one tier down. `Paused` stops all of it.
  tiering: Auto
  # Optional lower bounds on the read rate: a record that is read less often is not promoted, even if the tier has room.
  # temperatures:
  #   hot:
  #     reads: 1000
  #     per: 24h
  #     readWithin: 1h
  # The interval and the residency pace demotion by age. They never delay promotion or eviction.
  evaluationInterval: 1h
  hysteresis: 2
  minResidency: 10m
  # Shard moves start without approval. With the default, `Propose`, optional moves of existing data wait for it.
  mode: Auto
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
  # To start non-urgent shard moves only at night (UTC):
  # windows:
  #   - from: "22:00"
  #     to: "06:00"
---
# Three identical nodes. Each shard has two data replicas and a witness, so the cluster tolerates the loss of any one node.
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
# Three tiers, fastest first. On a laptop, all of them are directories on one disk, and `throttle` emulates the slower media.
# Omit `throttle` if each tier has its own device.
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
# The cluster that `make run` starts: small tiers and caches, and the default tiering policy.
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.2.0
---
# Tiering runs with its defaults: each tier holds the hottest data that fits.
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
  # Shard moves that balance the nodes start without approval.
  mode: Auto
  budget:
    bytesPerSecond: 64Mi
---
# Three identical nodes. Each shard has two data replicas and a witness. Shards are small, so that there are enough to rebalance.
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  replication:
    shardSize: 16Mi
  tiers:
    - name: hot
    - name: warm
    - name: cold
  resources:
    limits:
      memory: 256Mi
---
# `thermoctl demo` loads ten times the size of the hot tier, each record on two of three nodes. A tenth of the records is hot: that
# fits the hot tier, but not the caches. All tiers are directories on one disk, and `throttle` emulates the slower media.
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
spec:
  cluster: demo
  rank: 0
  medium: NVMe
  size: 48Mi
  profile:
    writeBuffer: 4Mi
    cache: 2Mi
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: warm
spec:
  cluster: demo
  rank: 10
  medium: SSD
  size: 64Mi
  throttle: 80Mi
  profile:
    writeBuffer: 4Mi
    cache: 1Mi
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
  throttle: 40Mi
  profile:
    writeBuffer: 4Mi
    cache: 1Mi
#### examples/authority/pools.yaml
# An Authority cell that keeps every version written to the cluster of examples/quickstart. See docs/layers/authority.md.
#   thermoctl local up -f examples/quickstart
#   thermoctl apply -f examples/authority
#   thermoctl authority status
#   thermoctl put greeting hello
#   thermoctl put greeting goodbye
#   thermoctl authority history greeting
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: ledger
spec:
  cluster: demo
  layer: Authority
  replicas: 4
  tiers:
    - name: warm
    - name: cold
  resources:
    limits:
      memory: 512Mi
---
# The pool of examples/quickstart, with the cell as its archive.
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
#### examples/edge/pool.yaml
# Two edge caches for the cluster of examples/quickstart. See docs/layers/edge.md.
#   thermoctl local up -f examples/quickstart
#   thermoctl apply -f examples/edge
#   thermoctl --endpoints 127.0.0.4 put greeting hello
#   thermoctl --endpoints 127.0.0.4 get greeting --max-staleness 1s
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: eu
spec:
  cluster: demo
  layer: Edge
  region: eu-west
  replicas: 2
  cacheSize: 64Mi
  resources:
    limits:
      memory: 256Mi
#### examples/layers/cluster.yaml
# The cluster of `thermoctl demo --layers`: an edge, three Active nodes, and an Authority cell that archives their changes.
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.2.0
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: disk
spec:
  cluster: demo
  rank: 0
  medium: SSD
  size: 1Gi
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: edge
spec:
  cluster: demo
  layer: Edge
  region: eu-west
  replicas: 1
  resources:
    limits:
      memory: 256Mi
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  tiers:
    - name: disk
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
    - name: disk
  resources:
    limits:
      memory: 512Mi
#### examples/load/policy.yaml
# The quickstart policy with periods of seconds instead of hours, so that tier moves are visible within minutes.
# A record is hot after a few reads in the last 30 seconds, and warm after any read in the last minute.
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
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
  minResidency: 5s
#### examples/migrations/archive-logs.yaml
# A manual tier move of all keys with the prefix logs/ to the cold tier. Apply it with
#   thermoctl apply -f examples/migrations/archive-logs.yaml
# Set `desired` to Pause or Cancel to pause or cancel it.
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
# A manual shard move: the replica of shard 1 moves from main-0 to main-3. `thermoctl get tcm` shows the progress.
# Set `desired` to Pause or Cancel to pause or cancel it. It can be cancelled only until the shard's membership changes.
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
# Moves a range of binary keys (0x00 up to 0x80, in Base64) to the warm tier, at no more than 8 MiB/s per node.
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
#### examples/production/backup.yaml
# Nightly backups to S3 (docs/operations/backup.md). Set your bucket and its region, and create the Secret:
#
#   kubectl create secret generic backup-credentials \
#     --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
apiVersion: thermocline.dev/v1alpha1
kind: BackupSchedule
metadata:
  name: nightly
spec:
  cluster: prod
  schedule: "0 3 * * *" # UTC
  destination:
    url: s3://YOUR-BUCKET/prod
    region: us-east-1
    credentialsSecretRef:
      name: backup-credentials
  retention:
    keepLast: 7
    keepFor: 720h # 30 days
  bytesPerSecond: 100Mi
#### examples/production/cluster.yaml
# A cluster for real data: TLS, users, a NetworkPolicy and backups. Adapt the storage classes and the bucket, create the Secrets
# that users.yaml and backup.yaml name, and run
#   kubectl apply -f examples/production
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: prod
spec:
  version: 0.2.0
  tls:
    # The operator, the Active nodes, edges and validators each get their own certificate. To use your own CA, set mode: Secret and
    # roleSecrets (docs/operations/security.md).
    mode: Generated
  auth:
    required: true
  networkPolicy:
    clients:
      - namespaceName: shop
#### examples/production/policy.yaml
# Shard moves start without approval. examples/quickstart/policy.yaml shows the thresholds, budgets and time windows.
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: automatic
spec:
  cluster: prod
  mode: Auto
#### examples/production/pool.yaml
# With a fourth node, the replicas of a lost node are rebuilt without waiting for its replacement.
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: prod
  replicas: 4
  tiers:
    - name: hot
    - name: warm
    - name: cold
  resources:
    limits:
      # Enough for full tiers of 1 KB records. Smaller or compressible records need more (docs/operations/capacity.md).
      memory: 16Gi
  podTemplate:
    spec:
      containers:
        - name: node
          resources:
            requests:
              cpu: "4"
#### examples/production/tiers.yaml
# Sizes are per node. The fastest tier holds a tenth of the data, and the slowest can hold all of it.
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
spec:
  cluster: prod
  rank: 0
  medium: NVMe
  size: 200Gi
  storageClassName: local-nvme
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: warm
spec:
  cluster: prod
  rank: 10
  medium: SSD
  size: 500Gi
  storageClassName: local-ssd
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: cold
spec:
  cluster: prod
  rank: 20
  medium: HDD
  size: 2Ti
  storageClassName: local-hdd
  profile:
    # Keeps the files of all three full tiers open (docs/operations/capacity.md).
    openFiles: 32000
#### examples/production/users.yaml
# Create the passwords first:
#   openssl rand -base64 24 | kubectl create secret generic shop-password --from-file=password=/dev/stdin
#   openssl rand -base64 24 | kubectl create secret generic admin-password --from-file=password=/dev/stdin
# These Secrets end in a newline. Clients can log in with or without it.
apiVersion: thermocline.dev/v1alpha1
kind: StorageUser
metadata:
  name: shop
spec:
  cluster: prod
  passwordSecretRef:
    name: shop-password
  permissions:
    - prefix: orders/
      access: ReadWrite
    - prefix: catalog/
      access: Read
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageUser
metadata:
  name: admin
spec:
  cluster: prod
  passwordSecretRef:
    name: admin-password
  admin: true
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
#### crds/tests/corpus/good/layers.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata: {name: demo}
spec: {version: 0.1.0, listeners: {redis: 6379}}
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata: {name: hot}
spec: {cluster: demo, rank: 0, medium: NVMe, size: 1Gi}
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec: {cluster: demo, tiers: [{name: hot}], archive: {pool: ledger}}
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: edge}
spec: {cluster: demo, layer: Edge, region: eu, replicas: 2, cacheSize: 64Mi}
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: ledger}
spec: {cluster: demo, layer: Authority, replicas: 4, tiers: [{name: hot}]}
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
#### crds/tests/corpus/good/notations.yaml
# Every notation of quantities and durations, in fields whose rules compare them.
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata: {name: demo}
spec:
  version: 0.1.0
  defaults: {resources: {limits: {memory: 0.5Gi}}}
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata: {name: hot}
spec:
  cluster: demo
  rank: 0
  medium: NVMe
  size: 1.5Gi
  reserve: 268435456
  throttle: "1e8"
  objective: {readP99: 500us}
  profile: {cache: .25Gi, writeBuffer: 65536, compression: Zstd, compressionDictionary: 16384000m}
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata: {name: cold}
spec: {cluster: demo, rank: 10, medium: HDD, size: 17179869184, reserve: +1.5G}
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec:
  cluster: demo
  tiers: [{name: hot, size: 2e9}, {name: cold, size: 0.001Pi}]
---
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata: {name: default}
spec:
  cluster: demo
  evaluationInterval: 0.5s500000µs
  minResidency: "0"
  cooldown: 1h0m0s
  temperatures:
    hot: {reads: 5, per: 1.5h, readWithin: 1h30m}
  triggers: {nodeLostAfter: +.5m, crossZoneLatency: 1.5ms}
  budget: {bytesPerSecond: 1024, bytesPerDay: 1.5Ti}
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
#### crds/tests/corpus/good/released-maxima.yaml
# Every size and duration at the greatest value that 47d13a7 accepted.
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata: {name: demo}
spec:
  version: 0.1.0
  defaults: {resources: {limits: {memory: 999999Ti}}}
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata: {name: hot}
spec:
  cluster: demo
  rank: 0
  medium: NVMe
  size: 999999Ti
  reserve: 999998Ti
  throttle: 999999Ti
  objective: {readP99: 999999h}
  profile: {cache: 999999Ti, writeBuffer: 64Gi, compression: Zstd, compressionDictionary: 1Mi}
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata: {name: cold}
spec: {cluster: demo, rank: 10, medium: HDD, size: 999999Ti}
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec:
  cluster: demo
  tiers: [{name: hot, size: 999999Ti}, {name: cold}]
  replication: {shardSize: 999999Ti}
  resources: {limits: {memory: 999999Ti}}
---
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata: {name: default}
spec:
  cluster: demo
  evaluationInterval: 999999h
  minResidency: 999999h
  cooldown: 999999h
  temperatures:
    hot: {reads: 1, per: 999999h, readWithin: 999999h}
  triggers: {nodeLostAfter: 999999h, crossZoneLatency: 999999h}
  budget: {bytesPerSecond: 999999Ti, bytesPerDay: 999999Ti}
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata: {name: archive}
spec: {cluster: demo, kind: ChangeTier, range: {prefix: logs/}, toTier: cold, bytesPerSecond: 999999Ti}
#### crds/tests/corpus/good/released-minima.yaml
# Every size and duration at the least value that 47d13a7 accepted.
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata: {name: demo}
spec:
  version: 0.1.0
  defaults: {resources: {limits: {memory: 64Mi}}}
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata: {name: hot}
spec:
  cluster: demo
  rank: 0
  medium: NVMe
  size: 8Mi
  reserve: "1"
  throttle: 4Ki
  objective: {readP99: 1ms}
  profile: {cache: 1Mi, writeBuffer: 64Ki, compression: Zstd, compressionDictionary: "1"}
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata: {name: cold}
spec: {cluster: demo, rank: 10, medium: HDD, size: 8Mi}
---
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata: {name: main}
spec:
  cluster: demo
  tiers: [{name: hot, size: 8Mi}, {name: cold}]
  replication: {shardSize: 1Mi}
  resources: {limits: {memory: 64Mi}}
---
apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata: {name: default}
spec:
  cluster: demo
  evaluationInterval: 1s
  minResidency: 1ms
  cooldown: 1ms
  temperatures:
    hot: {reads: 1, per: 1ms, readWithin: 1ms}
  triggers: {nodeLostAfter: 10s, crossZoneLatency: 1ms}
  budget: {bytesPerSecond: 1Ki, bytesPerDay: "1"}
---
apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata: {name: archive}
spec: {cluster: demo, kind: ChangeTier, range: {prefix: logs/}, toTier: cold, bytesPerSecond: 1Ki}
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
#### crds/tests/corpus/good/role-secrets.yaml
apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata:
  name: demo
spec:
  version: 0.1.0
  tls:
    mode: Secret
    roleSecrets: {operator: demo-operator-tls, active: demo-active-tls, edge: demo-edge-tls, validator: demo-validator-tls}
#### crds/tests/corpus/good/secured.yaml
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
