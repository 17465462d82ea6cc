# Every field of a replicated node, at its largest value where it has one.
node: Node_0.zone-a
cluster: demo
listen: {kv: "[::1]:7400", admin: "[::1]:7401", http: "[::1]:7402", peer: "[::1]:7403"}
shards:
  clusterId: 0a1b-2c3d
  seeds: ["localhost:7403", "[::1]:7404", "127.0.0.2:7403"]
  zone: a
  advertise: localhost
  source: 127.0.0.1
durability: sync
memoryLimit: 1Ti
tiers:
  - name: hot
    rank: 0
    medium: NVMe
    path: hot
    size: 1.5Ti
    highWatermarkPercent: 100
    lowWatermarkPercent: 99
    profile:
      cache: 128Gi
      writeBuffer: 64Gi
      filter: ribbon
      filterBits: 30
      compression: zstd
      compressionLevel: 19
      compressionDictionary: 1Mi
      compressionPerLevel: {"6": lz4}
      blockSize: 256Ki
      openFiles: 1000000
  - {name: warm, rank: 10, medium: SSD, path: warm, size: 2T, reserve: 1G, throttle: 500M, profile: {compression: lz4}}
  - {name: cool, rank: 20, medium: HDD, path: cool, size: 4T, reserve: 500k, profile: {compression: none}}
  - {name: cold, rank: 4294967295, medium: HDD, path: cold, size: 100Ti}
policy:
  generation: 18446744073709551615
  temperatures:
    - {tier: hot, reads: 1000000.5, per: 24h, readWithin: 1h 30m}
    - {tier: cool, reads: 1, per: 7d, readWithin: 7d}
  hysteresis: 1000
