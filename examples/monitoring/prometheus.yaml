# Configuration for Prometheus without the Prometheus Operator. It scrapes all nodes and the Thermocline operator, and adds the
# labels that the dashboards and alerts use. Prometheus needs RBAC permissions to get, list and watch pods.
# Put charts/thermocline/files/alerts.yaml in the same directory as this file.
global:
  scrape_interval: 30s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: thermocline-nodes
    kubernetes_sd_configs:
      - role: pod
        selectors: [{role: pod, label: thermocline.dev/node}]
    relabel_configs: &pods
      - {source_labels: [__meta_kubernetes_pod_container_port_name], regex: http, action: keep}
      - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
      - {source_labels: [__meta_kubernetes_pod_label_thermocline_dev_cluster], target_label: cluster}
      - {source_labels: [__meta_kubernetes_pod_label_thermocline_dev_node], target_label: node}
  - job_name: thermocline-operator
    # Keep the namespace label of per-cluster metrics, which names the StorageCluster's namespace.
    honor_labels: true
    kubernetes_sd_configs:
      - role: pod
        selectors: [{role: pod, label: app.kubernetes.io/name=thermocline-operator}]
    relabel_configs: *pods
