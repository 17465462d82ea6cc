# An Authority cell that keeps every version written to the cluster of examples/quickstart. See docs/layers/authority.md.
#   thermoctl local up -f examples/quickstart
#   thermoctl apply -f examples/authority
#   thermoctl authority status
#   thermoctl put greeting hello
#   thermoctl put greeting goodbye
#   thermoctl authority history greeting
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: ledger
spec:
  cluster: demo
  layer: Authority
  replicas: 4
  tiers:
    - name: warm
    - name: cold
  resources:
    limits:
      memory: 512Mi
---
# The pool of examples/quickstart, with the cell as its archive.
apiVersion: thermocline.dev/v1alpha1
kind: StoragePool
metadata:
  name: main
spec:
  cluster: demo
  replicas: 3
  tiers:
    - name: hot
    - name: warm
    - name: cold
  archive:
    pool: ledger
  resources:
    limits:
      memory: 512Mi
