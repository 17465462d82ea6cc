apiVersion: thermocline.dev/v1alpha1
kind: StorageCluster
metadata: {name: demo}
spec: {version: 0.1.0, batchGetLimit: 4194304, snapshotBytesPerSecond: 1Gi, redisCluster: {enabled: true, announcedHost: "fd00::1"}}
