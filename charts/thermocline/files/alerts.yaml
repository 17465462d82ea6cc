# What a person should be told, for Prometheus itself (`rule_files`) and for its operator (monitoring.rules.enabled in the chart).
# docs/runbooks.md has a section for each: what it means, how to look, what to do. Labels: namespace, cluster, node, tier.
# Paths of runbooks are in this project; `monitoring.rules.source` of the chart puts an address before them.
groups:
  - name: thermocline
    rules:
      - alert: ThermoclineShardWithoutLeader
        expr: max by (namespace, cluster) (thermocline_replicas_leaderless) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: {{ $value }} shards have no leader and take no writes'
          runbook_url: docs/runbooks.md#thermoclineshardwithoutleader

      - alert: ThermoclineWritesRefused
        expr: max by (namespace, cluster, node, tier) (thermocline_tier_under_reserve) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: the device of tier {{ $labels.tier }} is full, and writes may be refused'
          runbook_url: docs/runbooks.md#thermoclinewritesrefused

      - alert: ThermoclineTiersFull
        expr: increase(thermocline_writes_refused_total[5m]) > 0 unless on (namespace, cluster, node) thermocline_tier_under_reserve == 1
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: writes are refused because the tiers are full'
          runbook_url: docs/runbooks.md#thermoclinetiersfull

      - alert: ThermoclineTierDamaged
        expr: max by (namespace, cluster, node, tier) (thermocline_tier_damaged) == 1
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: files of tier {{ $labels.tier }} cannot be read'
          runbook_url: docs/runbooks.md#thermoclinetierdamaged

      - alert: ThermoclineNodesMissing
        expr: max by (namespace, cluster) (thermocline_cluster_nodes{state="wanted"}) - on (namespace, cluster) max by (namespace, cluster) (thermocline_cluster_nodes{state="serving"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: {{ $value }} nodes do not serve'
          runbook_url: docs/runbooks.md#thermoclinenodesmissing

      - alert: ThermoclineStoreNotReady
        expr: max by (namespace, cluster) (thermocline_cluster_ready) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }} has not been as declared for half an hour'
          runbook_url: docs/runbooks.md#thermoclinestorenotready

      - alert: ThermoclineReplicaFailed
        expr: max by (namespace, cluster, node) (thermocline_replicas_failed) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: {{ $value }} replicas do not run, so that their shards have a copy less'
          runbook_url: docs/runbooks.md#thermoclinereplicafailed

      - alert: ThermoclineDiskFillsUp
        # Over three quarters, and at the pace of the last six hours full within a day.
        expr: thermocline_disk_usage_ratio > 0.75 and predict_linear(thermocline_disk_usage_ratio[6h], 24 * 3600) > 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: the device of tier {{ $labels.tier }} is {{ $value | humanizePercentage }} full, and will be wholly within a day'
          runbook_url: docs/runbooks.md#thermoclinediskfillsup

      - alert: ThermoclineWritersHeldUp
        expr: rate(thermocline_stall_seconds_total[5m]) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: writers wait for the disk {{ $value | humanizePercentage }} of the time'
          runbook_url: docs/runbooks.md#thermoclinewritersheldup

      - alert: ThermoclineOverloaded
        expr: sum by (namespace, cluster, node) (rate(thermocline_admission_refused_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }} refuses {{ $value | humanize }} requests a second, because too many wait'
          runbook_url: docs/runbooks.md#thermoclineoverloaded

      - alert: ThermoclineMigrationsFail
        expr: max by (namespace, cluster) (delta(thermocline_cluster_migrations{phase="Failed"}[1h])) > 2
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: {{ printf "%.0f" $value }} migrations have failed within an hour'
          runbook_url: docs/runbooks.md#thermoclinemigrationsfail

      - alert: ThermoclineMovesLoop
        expr: max by (namespace, cluster) (thermocline_cluster_moves_back) > 10
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: {{ $value }} moves of the last day brought a shard back to where it had been'
          runbook_url: docs/runbooks.md#thermoclinemovesloop

      - alert: ThermoclineOperatorAway
        # Stores go on without it. What they do not get is a node in the place of one that is lost.
        expr: absent(thermocline_operator_leader == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No operator acts, so that lost nodes are not replaced and changes are not followed
          runbook_url: docs/runbooks.md#thermoclineoperatoraway

      - alert: ThermoclineOperatorFails
        expr: sum by (namespace) (increase(thermocline_operator_reconciles_total{outcome="error"}[15m])) > 10
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ printf "%.0f" $value }} rounds of the operator have failed within a quarter of an hour'
          runbook_url: docs/runbooks.md#thermoclineoperatorfails
