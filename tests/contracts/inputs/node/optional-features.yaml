# A replicated node with the Redis port, an archive and the tuning settings.
node: main-0
cluster: demo
listen: {kv: "127.0.0.1:7400", admin: "127.0.0.1:7401", http: "127.0.0.1:7402", peer: "127.0.0.1:7403"}
shards: {clusterId: 0a1b-2c3d, seeds: ["127.0.0.2:7403"]}
tiers:
  - {name: hot, rank: 0, medium: NVMe, path: hot, size: 256Mi, profile: {compression: snappy}}
backgroundJobs: 64
checkpointDirectory: checkpoints
redis: {listen: "127.0.0.1:6379"}
archive:
  cell: ledger
  validators: ["127.0.0.4:7400", "127.0.0.5:7400", "127.0.0.6:7400", "127.0.0.7:7400"]
