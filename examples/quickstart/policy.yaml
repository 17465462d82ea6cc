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
