# `thermoctl demo` loads ten times the size of the hot tier, each record on two of three nodes. A tenth of the records is hot: that
# fits the hot tier, and the row caches. All tiers are directories on one disk, and `throttle` emulates the slower media.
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
