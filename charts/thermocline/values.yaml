image:
  # The operator's image; the nodes' program is in it too.
  repository: thermocline/thermocline
  # Of the operator alone, by default the version of the chart's application. Nodes run the tag of their `spec.version`, or `spec.image`.
  tag: ""
  # When the image is fetched.
  pullPolicy: IfNotPresent
# Secrets by which the operator's image may be fetched; for nodes they are in the pool's `podTemplate`.
imagePullSecrets: []

# Operators that run; one of them acts, the others take over within seconds.
replicas: 2

scope:
  # `Cluster`: follow the objects of all namespaces. `Namespace`: those of one; several need a release each.
  kind: Cluster
  # With `Namespace`: which; by default the release's own.
  namespace: ""

crds:
  # Whether the definitions of the six kinds are applied, by a Job with an account and rights of its own. They are never taken back or removed.
  install: true

serviceAccount:
  # Whether the operator's account is made.
  create: true
  # By default the release's name.
  name: ""
  # Its annotations.
  annotations: {}

rbac:
  # Whether the operator's rights are granted, and those of people who may view, edit and approve.
  create: true

approval:
  # Whether only those may approve a proposed Migration who have the verb `approve` on migrations.thermocline.dev, as admins have.
  guarded: true

podDisruptionBudget:
  # Whether an operator stays while machines are drained.
  enabled: true
  # How many stay, or which percentage.
  minAvailable: 1
  # Whether one that is not ready may always be evicted: `AlwaysAllow` or `IfHealthyBudget`.
  unhealthyPodEvictionPolicy: AlwaysAllow

networkPolicy:
  # Lets others reach the operator's metrics and health alone. Needs a network that enforces policies.
  enabled: false

monitoring:
  podMonitors:
    # Has Prometheus' operator read the operator and all nodes.
    enabled: false
    # How often.
    interval: 30s
    # Those by which your Prometheus finds them, such as `release: prometheus`.
    labels: {}
  serviceMonitors:
    # The same by ServiceMonitors, instead of PodMonitors.
    enabled: false
    # How often.
    interval: 30s
    # As above.
    labels: {}
  rules:
    # Has Prometheus' operator tell what a person should know; docs/runbooks.md says what to do.
    enabled: false
    # As above.
    labels: {}
    # Where a browser finds this project's files, with a slash at its end: put before the runbooks' paths.
    source: ""
    # By alert, what is laid over its rule, such as `for` or `labels`; `disabled: true` leaves it out.
    overrides: {}
  dashboards:
    # Makes a ConfigMap of each dashboard, which Grafana's sidecar finds by its label.
    enabled: false
    # By default the release's own.
    namespace: ""
    labels:
      # The label that the sidecar looks for.
      grafana_dashboard: "1"
    # Such as the folder in Grafana.
    annotations: {}

# Which logs are written: a level, or levels by module.
log: info

resources:
  requests:
    # Of a processor.
    cpu: 50m
    # Enough for some dozens of stores.
    memory: 64Mi
  limits:
    # Beyond it the operator is begun anew; stores do not notice.
    memory: 256Mi

# Variables of the operator's environment.
extraEnvs: []
# Annotations of the operator's pods.
podAnnotations: {}
# Labels of the operator's pods.
podLabels: {}
# Labels of the machines that they may go to.
nodeSelector: {}
# Of which machines they bear the taints. From one that is away the operator is taken after half a minute, not after five.
tolerations:
  - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
  - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
# Where they may be; by default on machines of their own, if there are enough.
affinity: {}
# How important they are beside others.
priorityClassName: ""
