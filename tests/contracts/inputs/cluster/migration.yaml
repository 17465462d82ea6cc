apiVersion: thermocline.dev/v1alpha1
kind: Migration
metadata: {name: archive}
spec: {cluster: demo, kind: ChangeTier, range: {prefix: archive/}, toTier: cold}
