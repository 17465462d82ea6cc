# Every field of a standalone node, at its smallest value.
node: a
cluster: b
listen: {kv: "127.0.0.1:7400", admin: "127.0.0.1:7401", http: "127.0.0.1:7402"}
range: {start: a, end: b}
root: root
durability: buffered
memoryLimit: 64Mi
tiers:
  - name: hot
    rank: 0
    medium: NVMe
    path: hot
    size: 8Mi
    reserve: "0"
    highWatermarkPercent: 2
    lowWatermarkPercent: 1
    throttle: 4Ki
    profile:
      cache: 1Mi
      writeBuffer: 64Ki
      filter: bloom
      filterBits: 1
      compression: zstd
      compressionLevel: 1
      compressionDictionary: "0"
      compressionPerLevel: {"0": none}
      blockSize: 1Ki
      openFiles: 16
  - {name: cold, rank: 1, medium: HDD, path: cold, size: 8Mi}
policy:
  generation: 0
  paused: true
  temperatures: [{tier: hot, reads: 0, per: 1ms, readWithin: 1ms}]
  evaluationInterval: 100ms
  hysteresis: 1
  minResidency: 0s
  bytesPerSecond: 1Ki
