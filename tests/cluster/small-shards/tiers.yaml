apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: hot
spec:
  cluster: demo
  rank: 0
  medium: NVMe
  size: 48Mi
  reserve: 4Mi
  profile:
    writeBuffer: 4Mi
    cache: 16Mi
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageTier
metadata:
  name: warm
spec:
  cluster: demo
  rank: 10
  medium: SSD
  size: 128Mi
  reserve: 4Mi
  throttle: 60Mi
  profile:
    writeBuffer: 4Mi
    cache: 8Mi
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
  reserve: 4Mi
  throttle: 20Mi
  profile:
    writeBuffer: 4Mi
    cache: 4Mi
