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
