# Every field of an edge.
node: eu-0
cluster: demo
listen: {kv: "127.0.0.1:0", admin: "127.0.0.1:0", http: "127.0.0.1:0"}
memoryLimit: 256Mi
edge: {region: eu-west, upstream: ["127.0.0.1:7400", "localhost:7400"], cacheSize: 1Mi}
