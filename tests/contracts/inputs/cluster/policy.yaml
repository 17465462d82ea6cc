apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata: {name: policy}
spec: {cluster: demo, hysteresis: 3}
