# What the alerts are told and when they speak: `promtool test rules`, by scripts/alerts.
rule_files: [../../charts/thermocline/files/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a store that is well
    interval: 1m
    input_series:
      - {series: 'thermocline_replicas_leaderless{namespace="a",cluster="demo",node="main-0"}', values: '0x60'}
      - {series: 'thermocline_tier_under_reserve{namespace="a",cluster="demo",node="main-0",tier="hot"}', values: '0x60'}
      - {series: 'thermocline_tier_damaged{namespace="a",cluster="demo",node="main-0",tier="hot"}', values: '0x60'}
      - {series: 'thermocline_cluster_nodes{namespace="a",cluster="demo",state="wanted",pod="one"}', values: '3x60'}
      - {series: 'thermocline_cluster_nodes{namespace="a",cluster="demo",state="serving",pod="one"}', values: '3x60'}
      - {series: 'thermocline_cluster_ready{namespace="a",cluster="demo"}', values: '0x20 1x40'}
      - {series: 'thermocline_replicas_failed{namespace="a",cluster="demo",node="main-0"}', values: '0x60'}
      - {series: 'thermocline_disk_usage_ratio{namespace="a",cluster="demo",node="main-0",tier="hot"}', values: '0.8x60'}
      - {series: 'thermocline_stall_seconds_total{namespace="a",cluster="demo",node="main-0"}', values: '0+0.1x60'}
      - {series: 'thermocline_admission_refused_total{namespace="a",cluster="demo",node="main-0",pool="reads"}', values: '7x60'}
      - {series: 'thermocline_writes_refused_total{namespace="a",cluster="demo",node="main-0"}', values: '7x60'}
      - {series: 'thermocline_cluster_migrations{namespace="a",cluster="demo",phase="Failed"}', values: '5x60'}
      - {series: 'thermocline_cluster_moves_back{namespace="a",cluster="demo"}', values: '2x60'}
      - {series: 'thermocline_operator_leader{pod="one"}', values: '1x60'}
      - {series: 'thermocline_operator_leader{pod="two"}', values: '0x60'}
      - {series: 'thermocline_operator_reconciles_total{namespace="b",outcome="ok"}', values: '0+60x60'}
      - {series: 'thermocline_operator_reconciles_total{namespace="b",outcome="error"}', values: '0+0.1x60'}
    alert_rule_test:
      - &quiet {eval_time: 50m, alertname: ThermoclineShardWithoutLeader, exp_alerts: []}
      - {<<: *quiet, alertname: ThermoclineWritesRefused}
      - {<<: *quiet, alertname: ThermoclineTiersFull}
      - {<<: *quiet, alertname: ThermoclineTierDamaged}
      - {<<: *quiet, alertname: ThermoclineNodesMissing}
      - {<<: *quiet, alertname: ThermoclineStoreNotReady}
      - {<<: *quiet, alertname: ThermoclineReplicaFailed}
      - {<<: *quiet, alertname: ThermoclineDiskFillsUp}
      - {<<: *quiet, alertname: ThermoclineWritersHeldUp}
      - {<<: *quiet, alertname: ThermoclineOverloaded}
      - {<<: *quiet, alertname: ThermoclineMigrationsFail}
      - {<<: *quiet, alertname: ThermoclineMovesLoop}
      - {<<: *quiet, alertname: ThermoclineOperatorAway}
      - {<<: *quiet, alertname: ThermoclineOperatorFails}
  - name: one in which everything is wrong
    interval: 1m
    input_series:
      - {series: 'thermocline_replicas_leaderless{namespace="a",cluster="demo",node="main-0"}', values: '2x60'}
      - {series: 'thermocline_tier_under_reserve{namespace="a",cluster="demo",node="main-0",tier="hot"}', values: '1x60'}
      - {series: 'thermocline_tier_damaged{namespace="a",cluster="demo",node="main-0",tier="hot"}', values: '1x60'}
      - {series: 'thermocline_cluster_nodes{namespace="a",cluster="demo",state="wanted",pod="one"}', values: '3x60'}
      - {series: 'thermocline_cluster_nodes{namespace="a",cluster="demo",state="serving",pod="one"}', values: '2x60'}
      - {series: 'thermocline_cluster_ready{namespace="a",cluster="demo"}', values: '0x60'}
      - {series: 'thermocline_replicas_failed{namespace="a",cluster="demo",node="main-0"}', values: '1x60'}
      - {series: 'thermocline_disk_usage_ratio{namespace="a",cluster="demo",node="main-0",tier="hot"}', values: '0.76+0.002x60'}
      - {series: 'thermocline_stall_seconds_total{namespace="a",cluster="demo",node="main-0"}', values: '0+30x60'}
      - {series: 'thermocline_admission_refused_total{namespace="a",cluster="demo",node="main-0",pool="reads"}', values: '0+60x60'}
      - {series: 'thermocline_cluster_migrations{namespace="a",cluster="demo",phase="Failed"}', values: '0x40 6x20'}
      - {series: 'thermocline_writes_refused_total{namespace="a",cluster="demo",node="main-0"}', values: '0+9x60'}
      - {series: 'thermocline_writes_refused_total{namespace="a",cluster="demo",node="main-1"}', values: '0+9x60'}
      - {series: 'thermocline_cluster_moves_back{namespace="a",cluster="demo"}', values: '12x60'}
      - {series: 'thermocline_operator_leader{pod="two"}', values: '0x60'}
      - {series: 'thermocline_operator_reconciles_total{namespace="b",outcome="ok"}', values: '0+6x60'}
      - {series: 'thermocline_operator_reconciles_total{namespace="b",outcome="error"}', values: '0+2x60'}
    alert_rule_test:
      - eval_time: 50m
        alertname: ThermoclineShardWithoutLeader
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: critical}
            exp_annotations: {summary: 'a/demo: 2 shards have no leader and accept no writes', runbook_url: docs/runbooks.md#thermoclineshardwithoutleader}
      - eval_time: 50m
        alertname: ThermoclineWritesRefused
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-0, tier: hot, severity: critical}
            exp_annotations: {summary: 'a/main-0: the device of tier hot is under its free space reserve, so writes may be refused', runbook_url: docs/runbooks.md#thermoclinewritesrefused}
      - eval_time: 50m
        alertname: ThermoclineTiersFull
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-1, severity: critical}
            exp_annotations: {summary: 'a/main-1: writes are refused because the tiers are full', runbook_url: docs/runbooks.md#thermoclinetiersfull}
      - eval_time: 50m
        alertname: ThermoclineTierDamaged
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-0, tier: hot, severity: critical}
            exp_annotations: {summary: 'a/main-0: tier hot has unreadable files', runbook_url: docs/runbooks.md#thermoclinetierdamaged}
      - eval_time: 50m
        alertname: ThermoclineNodesMissing
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: warning}
            exp_annotations: {summary: 'a/demo: 1 nodes are not serving', runbook_url: docs/runbooks.md#thermoclinenodesmissing}
      - eval_time: 50m
        alertname: ThermoclineStoreNotReady
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: warning}
            exp_annotations: {summary: a/demo has not been Ready for 30 minutes, runbook_url: docs/runbooks.md#thermoclinestorenotready}
      - eval_time: 50m
        alertname: ThermoclineReplicaFailed
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-0, severity: warning}
            exp_annotations: {summary: 'a/main-0: 1 replicas have failed, so their shards are under-replicated', runbook_url: docs/runbooks.md#thermoclinereplicafailed}
      - eval_time: 50m
        alertname: ThermoclineDiskFillsUp
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-0, tier: hot, severity: warning}
            exp_annotations: {summary: 'a/main-0: the device of tier hot is 86% full and is predicted to fill up within 24 hours', runbook_url: docs/runbooks.md#thermoclinediskfillsup}
      - eval_time: 50m
        alertname: ThermoclineWritersHeldUp
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-0, severity: warning}
            exp_annotations: {summary: 'a/main-0: RocksDB stalls writes 50% of the time', runbook_url: docs/runbooks.md#thermoclinewritersheldup}
      - eval_time: 50m
        alertname: ThermoclineOverloaded
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-0, severity: warning}
            exp_annotations: {summary: 'a/main-0 refuses 1 requests per second because its admission queue is full', runbook_url: docs/runbooks.md#thermoclineoverloaded}
      - eval_time: 50m
        alertname: ThermoclineMigrationsFail
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: warning}
            exp_annotations: {summary: 'a/demo: 6 Migrations failed in the last hour', runbook_url: docs/runbooks.md#thermoclinemigrationsfail}
      - eval_time: 50m
        alertname: ThermoclineOperatorAway
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: 'No operator is the leader, so lost nodes are not replaced and spec changes are not applied', runbook_url: docs/runbooks.md#thermoclineoperatoraway}
      - eval_time: 50m
        alertname: ThermoclineOperatorFails
        exp_alerts:
          - exp_labels: {namespace: b, severity: warning}
            exp_annotations: {summary: 30 operator reconciliations failed in the last 15 minutes, runbook_url: docs/runbooks.md#thermoclineoperatorfails}
      - eval_time: 50m
        alertname: ThermoclineMovesLoop
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: warning}
            exp_annotations: {summary: 'a/demo: 12 shard moves in the last 24 hours returned a replica to a node that it had left', runbook_url: docs/runbooks.md#thermoclinemovesloop}
