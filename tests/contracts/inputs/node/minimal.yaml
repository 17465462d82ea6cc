# Only the required fields.
node: minimal
cluster: demo
listen: {kv: "127.0.0.1:0", admin: "127.0.0.1:0", http: "127.0.0.1:0"}
tiers:
  - {name: hot, rank: 0, medium: NVMe, path: hot, size: 256Mi}
