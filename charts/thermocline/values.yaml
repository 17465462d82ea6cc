image:
  # Repository of the operator's container `image`. The same image contains the node binary, and is the default for node
  # pods.
  repository: thermocline/thermocline
  # Tag of the operator's container `image`. Defaults to the chart's `appVersion`. Nodes use the `spec.version` or
  # `spec.image` of their StorageCluster instead.
  tag: ""
  # `imagePullPolicy` of the operator container.
  pullPolicy: IfNotPresent
# `imagePullSecrets` of the operator pods. For node pods, set them in the StoragePool's `podTemplate`.
imagePullSecrets: []

# `replicas` of the operator Deployment. One replica is the elected leader, and a standby takes over within seconds.
replicas: 2

scope:
  # Namespaces that the operator watches: `Cluster` for all of them, or `Namespace` for one. With `Namespace`, install
  # one release per namespace.
  kind: Cluster
  # Namespace to watch if `scope.kind` is `Namespace`. Defaults to the release namespace.
  namespace: ""

crds:
  # Install and upgrade the CRDs, with a hook Job that has its own ServiceAccount and RBAC permissions. The CRDs are
  # never rolled back or deleted.
  install: true

serviceAccount:
  # Create the operator's ServiceAccount.
  create: true
  # `serviceAccountName` of the operator pods. Defaults to the release name, with `-thermocline` appended unless it
  # contains `thermocline`.
  name: ""
  # `metadata.annotations` of the operator's ServiceAccount.
  annotations: {}

rbac:
  # Create the operator's RBAC roles and bindings, and the aggregated ClusterRoles that let users view, edit and
  # approve.
  create: true

approval:
  # Create a ValidatingAdmissionPolicy that requires the RBAC verb `approve` on migrations.thermocline.dev to approve a
  # Migration. The `admin` ClusterRole has that verb.
  guarded: true

podDisruptionBudget:
  # Create a PodDisruptionBudget for the operator pods, if `replicas` is greater than 1.
  enabled: true
  # `minAvailable` of the PodDisruptionBudget: a number of pods or a percentage.
  minAvailable: 1
  # `unhealthyPodEvictionPolicy` of the PodDisruptionBudget: `AlwaysAllow` or `IfHealthyBudget`.
  unhealthyPodEvictionPolicy: AlwaysAllow

networkPolicy:
  # Create a NetworkPolicy that limits ingress to the operator pods to the metrics and health port. Requires a network
  # plugin that enforces NetworkPolicies.
  enabled: false

monitoring:
  podMonitors:
    # Create Prometheus Operator PodMonitors that scrape the operator and all nodes.
    enabled: false
    # Scrape `interval` of the PodMonitors.
    interval: 30s
    # Additional `metadata.labels` of the PodMonitors, to match your Prometheus's `podMonitorSelector`, such as
    # `release: prometheus`.
    labels: {}
  serviceMonitors:
    # Create ServiceMonitors that scrape the operator and all nodes. Mutually exclusive with
    # `monitoring.podMonitors.enabled`.
    enabled: false
    # Scrape `interval` of the ServiceMonitors.
    interval: 30s
    # Additional `metadata.labels` of the ServiceMonitors, to match your Prometheus's `serviceMonitorSelector`.
    labels: {}
  rules:
    # Create a PrometheusRule with the alerts. Their runbooks are in docs/runbooks.md.
    enabled: false
    # Additional `metadata.labels` of the PrometheusRule, to match your Prometheus's `ruleSelector`.
    labels: {}
    # Base URL of this repository's files, with a trailing slash. It is prepended to the runbook path of each alert.
    source: ""
    # Fields to merge into the alerting rules, keyed by alert name, such as `for` or `labels`. `disabled: true` omits
    # the alert.
    overrides: {}
  dashboards:
    # Create a ConfigMap for each Grafana dashboard, for discovery by Grafana's dashboard sidecar.
    enabled: false
    # `metadata.namespace` of the dashboard ConfigMaps. Defaults to the release namespace.
    namespace: ""
    labels:
      # Entry in `metadata.labels` of the dashboard ConfigMaps that the sidecar selects.
      grafana_dashboard: "1"
    # `metadata.annotations` of the dashboard ConfigMaps, for example to choose the Grafana folder.
    annotations: {}

# Log filter of the operator (`THERMOCLINE_LOG`): one level, or a level per module.
log: info

resources:
  requests:
    # `resources.requests.cpu` of the operator container.
    cpu: 50m
    # `resources.requests.memory` of the operator container. The default is enough for a few dozen StorageClusters.
    memory: 64Mi
  limits:
    # `resources.limits.memory` of the operator container. If the operator exceeds it and is restarted, the clusters
    # keep serving.
    memory: 256Mi

# Set `runAsUser` and `runAsGroup` of the chart's pods to 65532: `true`, `false` or `auto`. `auto` omits them on OpenShift,
# which assigns its own.
fixedUser: auto

# PersistentVolumeClaim to mount at `/backups`, for `file://` backup repositories. It must be in the release's namespace,
# writable by the operator's user, and ReadWriteMany if the operator's pods can run on different nodes.
backupClaim: ""

scratch:
  # Volume source for the operator's temporary files, such as `ephemeral`. If empty, an `emptyDir` on the host's disk.
  volume: {}
  # Percentage of that volume's file system that must stay free. A backup or a restore fails instead of using it.
  reservePercent: 15

webIdentity:
  # S3 URLs under which each namespace may use the operator's IAM role, such as `shop: [s3://my-bucket/shop]`.
  repositories: {}

# Additional `env` entries of the operator container.
extraEnvs: []
# `metadata.annotations` of the operator pods.
podAnnotations: {}
# Additional `metadata.labels` of the operator pods.
podLabels: {}
# `nodeSelector` of the operator pods.
nodeSelector: {}
# `tolerations` of the operator pods. The defaults evict a pod from a not-ready or unreachable Kubernetes node after 30
# seconds instead of 5 minutes.
tolerations:
  - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
  - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
# `affinity` of the operator pods. If empty, a topology spread constraint prefers a different Kubernetes node for each
# pod.
affinity: {}
# `priorityClassName` of the operator pods.
priorityClassName: ""
