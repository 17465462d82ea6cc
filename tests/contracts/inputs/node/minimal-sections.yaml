# Every optional section, with only its required fields.
node: minimal
cluster: demo
listen: {kv: "127.0.0.1:7400", admin: "127.0.0.1:7401", http: "127.0.0.1:7402", peer: "127.0.0.1:7403"}
range: {}
shards: {clusterId: a}
tiers:
  - {name: hot, rank: 0, medium: NVMe, path: hot, size: 1Gi, profile: {}}
policy: {}
