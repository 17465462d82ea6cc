# What the alerts are told and when they speak: `promtool test rules`, by scripts/alerts.
rule_files: [../../charts/thermocline/files/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a store that is well
    interval: 1m
    input_series:
      - {series: 'thermocline_replicas_leaderless{namespace="a",cluster="demo",node="main-0"}', values: '0x60'}
      - {series: 'thermocline_shards_single_copy{namespace="a",cluster="demo",node="main-0"}', values: '0x47 4x12'}
      - {series: 'thermocline_node_unfit{namespace="a",cluster="demo",node="main-0",cause="disk_failed"}', values: '0x60'}
      - {series: 'thermocline_node_unfit{namespace="a",cluster="demo",node="main-0",cause="disk_full"}', values: '0x60'}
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
      - {series: 'thermocline_corrupt_files_total{namespace="a",cluster="demo",node="main-0"}', values: '1x60'}
      - {series: 'thermocline_replicas_damaged{namespace="a",cluster="demo",node="main-0"}', values: '0x44 1x15'}
      - {series: 'thermocline_files_damaged{namespace="a",cluster="demo",node="main-0"}', values: '0x60'}
      - {series: 'thermocline_cluster_migrations_failed_total{namespace="a",cluster="demo"}', values: '5x60'}
      - {series: 'thermocline_cluster_moves_back{namespace="a",cluster="demo"}', values: '2x60'}
      - {series: 'thermocline_operator_leader{pod="one"}', values: '1x60'}
      - {series: 'thermocline_operator_leader{pod="two"}', values: '0x60'}
      - {series: 'thermocline_operator_reconciles_total{namespace="b",outcome="ok"}', values: '0+60x60'}
      - {series: 'thermocline_operator_reconciles_total{namespace="b",outcome="error"}', values: '0+0.1x60'}
    alert_rule_test:
      - &quiet {eval_time: 50m, alertname: ThermoclineShardWithoutLeader, exp_alerts: []}
      - {<<: *quiet, alertname: ThermoclineShardSingleCopy}
      - {<<: *quiet, alertname: ThermoclineDiskFailed}
      - {<<: *quiet, alertname: ThermoclineDiskFull}
      - {<<: *quiet, alertname: ThermoclineWritesRefused}
      - {<<: *quiet, alertname: ThermoclineTiersFull}
      - {<<: *quiet, alertname: ThermoclineTierDamaged}
      - {<<: *quiet, alertname: ThermoclineDamageRemains}
      - {<<: *quiet, alertname: ThermoclineCorruptionFound}
      - {<<: *quiet, alertname: ThermoclineNodesMissing}
      - {<<: *quiet, alertname: ThermoclineStoreNotReady}
      - {<<: *quiet, alertname: ThermoclineReplicaFailed}
      - {<<: *quiet, alertname: ThermoclineClockOutlier}
      - {<<: *quiet, alertname: ThermoclineClockInDoubt}
      - {<<: *quiet, alertname: ThermoclineShardClockAhead}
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
      - {series: 'thermocline_shards_single_copy{namespace="a",cluster="demo",node="main-0"}', values: '2x60'}
      - {series: 'thermocline_shards_single_copy{namespace="a",cluster="demo",node="main-1"}', values: '1x60'}
      - {series: 'thermocline_node_unfit{namespace="a",cluster="demo",node="main-0",cause="disk_full"}', values: '1x60'}
      - {series: 'thermocline_node_unfit{namespace="a",cluster="demo",node="main-1",cause="disk_full"}', values: '1x60'}
      - {series: 'thermocline_node_unfit{namespace="a",cluster="demo",node="main-2",cause="disk_failed"}', values: '1x60'}
      - {series: 'thermocline_tier_under_reserve{namespace="a",cluster="demo",node="main-0",tier="hot"}', values: '1x60'}
      - {series: 'thermocline_tier_damaged{namespace="a",cluster="demo",node="main-0",tier="hot"}', values: '1x60'}
      - {series: 'thermocline_corrupt_files_total{namespace="a",cluster="demo",node="main-0"}', values: '0x20 1x40'}
      - {series: 'thermocline_replicas_damaged{namespace="a",cluster="demo",node="main-0"}', values: '0x20 1x40'}
      - {series: 'thermocline_files_damaged{namespace="a",cluster="demo",node="main-0"}', values: '0x60'}
      - {series: 'thermocline_cluster_nodes{namespace="a",cluster="demo",state="wanted",pod="one"}', values: '3x60'}
      - {series: 'thermocline_cluster_nodes{namespace="a",cluster="demo",state="serving",pod="one"}', values: '2x60'}
      - {series: 'thermocline_cluster_ready{namespace="a",cluster="demo"}', values: '0x60'}
      - {series: 'thermocline_replicas_failed{namespace="a",cluster="demo",node="main-0"}', values: '1x60'}
      - {series: 'thermocline_clock_state{namespace="a",cluster="demo",node="main-0",state="outlier"}', values: '1x60'}
      - {series: 'thermocline_clock_state{namespace="a",cluster="demo",node="main-1",state="outlier"}', values: '0x60'}
      - {series: 'thermocline_clock_state{namespace="a",cluster="demo",node="main-1",state="in_doubt"}', values: '1x60'}
      - {series: 'thermocline_clock_state{namespace="a",cluster="demo",node="main-2",state="in_doubt"}', values: '0x47 1x12'}
      - {series: 'thermocline_replicas_clock_ahead{namespace="a",cluster="demo",node="main-0"}', values: '2x60'}
      - {series: 'thermocline_replicas_clock_ahead{namespace="a",cluster="demo",node="main-1"}', values: '0x60'}
      - {series: 'thermocline_disk_usage_ratio{namespace="a",cluster="demo",node="main-0",tier="hot"}', values: '0.76+0.002x60'}
      - {series: 'thermocline_stall_seconds_total{namespace="a",cluster="demo",node="main-0"}', values: '0+30x60'}
      - {series: 'thermocline_admission_refused_total{namespace="a",cluster="demo",node="main-0",pool="reads"}', values: '0+60x60'}
      - {series: 'thermocline_cluster_migrations_failed_total{namespace="a",cluster="demo"}', values: '0x40 6x20'}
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
        alertname: ThermoclineShardSingleCopy
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: critical}
            exp_annotations: {summary: 'a/demo: 3 shards have only one current copy of their data', runbook_url: docs/runbooks.md#thermoclineshardsinglecopy}
      - eval_time: 50m
        alertname: ThermoclineDiskFailed
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-2, severity: critical}
            exp_annotations: {summary: 'a/main-2: a disk hangs or returns errors, so the node is not ready', runbook_url: docs/runbooks.md#thermoclinediskfailed}
      - eval_time: 50m
        alertname: ThermoclineDiskFull
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-1, severity: critical}
            exp_annotations: {summary: 'a/main-1: the device of the log is full, or a quota is used up', runbook_url: docs/runbooks.md#thermoclinediskfull}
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
        alertname: ThermoclineDamageRemains
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-0, severity: critical}
            exp_annotations: {summary: 'a/main-0: corrupt data has not been repaired', runbook_url: docs/runbooks.md#thermoclinedamageremains}
      - eval_time: 50m
        alertname: ThermoclineCorruptionFound
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-0, severity: warning}
            exp_annotations: {summary: 'a/main-0: found a corrupt SST file, so a disk may be failing', runbook_url: docs/runbooks.md#thermoclinecorruptionfound}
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
        alertname: ThermoclineClockOutlier
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-0, severity: warning}
            exp_annotations: {summary: 'a/main-0: the wall clock disagrees with the other nodes', runbook_url: docs/runbooks.md#thermoclineclockoutlier}
      - eval_time: 50m
        alertname: ThermoclineClockInDoubt
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-1, severity: warning}
            exp_annotations: {summary: 'a/main-1: no majority confirms the wall clock, so records may expire late', runbook_url: docs/runbooks.md#thermoclineclockindoubt}
      - eval_time: 50m
        alertname: ThermoclineShardClockAhead
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: critical}
            exp_annotations: {summary: 'a/demo: 2 replicas have a shard clock in the future, so their records do not expire', runbook_url: docs/runbooks.md#thermoclineshardclockahead}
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
  - name: sustained overload fires, and a burst or a busy device without a queue does not
    interval: 1m
    input_series:
      - {series: 'thermocline_cpu_usage_ratio{namespace="a",cluster="demo",node="main-0"}', values: '0.95+0x30'}
      - {series: 'thermocline_cpu_usage_ratio{namespace="a",cluster="demo",node="main-1"}', values: '0.2+0x19 1+0x10'}
      - {series: 'thermocline_cpu_usage_ratio{namespace="a",cluster="demo",node="main-2"}', values: '0.85+0x30'}
      - {series: 'thermocline_io_saturation_ratio{namespace="a",cluster="demo",node="main-0"}', values: '0.1+0x30'}
      - {series: 'thermocline_io_usage_ratio{namespace="a",cluster="demo",node="main-0"}', values: '1+0x30'}
      - {series: 'thermocline_io_saturation_ratio{namespace="a",cluster="demo",node="main-1"}', values: '0.97+0x30'}
      - {series: 'thermocline_io_saturation_ratio{namespace="a",cluster="demo",node="main-2"}', values: '0.2+0x19 1+0x10'}
    alert_rule_test:
      - eval_time: 30m
        alertname: ThermoclineCpuOverloaded
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-0, severity: warning}
            exp_annotations: {summary: 'a/main-0 uses 95% of its CPU limit', runbook_url: docs/runbooks.md#thermoclinecpuoverloaded}
      - eval_time: 30m
        alertname: ThermoclineIoOverloaded
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-1, severity: warning}
            exp_annotations: {summary: 'a/main-1: a device is 97% saturated', runbook_url: docs/runbooks.md#thermoclineiooverloaded}
  - name: read latency is compared with the objective of each tier
    interval: 1m
    input_series:
      # Two operators export the objective while the leader changes.
      - {series: 'thermocline_tier_read_objective_seconds{namespace="a",cluster="demo",tier="hot",pod="one"}', values: '0.005+0x30'}
      - {series: 'thermocline_tier_read_objective_seconds{namespace="a",cluster="demo",tier="hot",pod="two"}', values: '0.005+0x30'}
      - {series: 'thermocline_tier_read_objective_seconds{namespace="a",cluster="demo",tier="cold"}', values: '2+0x30'}
      # Over the objective, within it, and over it with too few reads.
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",tier="hot",le="0.005"}', values: '0+0x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",tier="hot",le="0.01"}', values: '0+600x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",tier="hot",le="+Inf"}', values: '0+600x30'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="demo",node="main-0",tier="hot"}', values: '0+600x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",tier="hot",le="0.001"}', values: '0+0x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",tier="hot",le="0.002"}', values: '0+600x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",tier="hot",le="+Inf"}', values: '0+600x30'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="demo",node="main-1",tier="hot"}', values: '0+600x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-2",tier="hot",le="0.005"}', values: '0+0x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-2",tier="hot",le="0.01"}', values: '0+6x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-2",tier="hot",le="+Inf"}', values: '0+6x30'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="demo",node="main-2",tier="hot"}', values: '0+6x30'}
      # Without an objective: over the default, and within it.
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",tier="warm",le="0.25"}', values: '0+0x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",tier="warm",le="0.5"}', values: '0+600x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",tier="warm",le="+Inf"}', values: '0+600x30'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="demo",node="main-0",tier="warm"}', values: '0+600x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",tier="warm",le="0.05"}', values: '0+0x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",tier="warm",le="0.1"}', values: '0+600x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",tier="warm",le="+Inf"}', values: '0+600x30'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="demo",node="main-1",tier="warm"}', values: '0+600x30'}
      # Over the default, but within its own objective.
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",tier="cold",le="0.25"}', values: '0+0x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",tier="cold",le="0.5"}', values: '0+600x30'}
      - {series: 'thermocline_tier_read_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",tier="cold",le="+Inf"}', values: '0+600x30'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="demo",node="main-0",tier="cold"}', values: '0+600x30'}
    alert_rule_test:
      - eval_time: 30m
        alertname: ThermoclineReadLatencyHigh
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-0, severity: warning, tier: hot}
            exp_annotations: {summary: 'a/main-0: the p99 read latency of tier hot is 9.95ms, which is over its objective', runbook_url: docs/runbooks.md#thermoclinereadlatencyhigh}
          - exp_labels: {namespace: a, cluster: demo, node: main-0, severity: warning, tier: warm}
            exp_annotations: {summary: 'a/main-0: the p99 read latency of tier warm is 497.5ms, which is over its objective', runbook_url: docs/runbooks.md#thermoclinereadlatencyhigh}
  - name: server errors fire, and client errors, one election or an idle cluster do not
    interval: 1m
    input_series:
      - {series: 'thermocline_requests_total{namespace="a",cluster="demo",node="main-0",rpc="get",code="OK"}', values: '0+950x30'}
      - {series: 'thermocline_requests_total{namespace="a",cluster="demo",node="main-0",rpc="get",code="UNAVAILABLE"}', values: '0+50x30'}
      - {series: 'thermocline_requests_total{namespace="a",cluster="misused",node="main-0",rpc="get",code="OK"}', values: '0+500x30'}
      - {series: 'thermocline_requests_total{namespace="a",cluster="misused",node="main-0",rpc="get",code="INVALID_ARGUMENT"}', values: '0+500x30'}
      - {series: 'thermocline_requests_total{namespace="a",cluster="election",node="main-0",rpc="get",code="OK"}', values: '0+1000x30'}
      - {series: 'thermocline_requests_total{namespace="a",cluster="election",node="main-0",rpc="get",code="UNAVAILABLE"}', values: '0+0x24 900+0x5'}
      - {series: 'thermocline_requests_total{namespace="a",cluster="idle",node="main-0",rpc="get",code="OK"}', values: '7+0x30'}
      - {series: 'thermocline_requests_total{namespace="a",cluster="idle",node="main-0",rpc="get",code="INTERNAL"}', values: '7+0x30'}
    alert_rule_test:
      - eval_time: 30m
        alertname: ThermoclineErrorRateHigh
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: critical}
            exp_annotations: {summary: 'a/demo: 5% of the requests fail with a server error', runbook_url: docs/runbooks.md#thermoclineerrorratehigh}
  - name: the share of fast reads is compared with its own past
    interval: 1m
    input_series:
      # From 90 % to 50 % after two hours.
      - {series: 'thermocline_tier_price_per_gibibyte_month{namespace="a",cluster="demo",tier="hot",place="0"}', values: '1+0x180'}
      - {series: 'thermocline_tier_price_per_gibibyte_month{namespace="a",cluster="demo",tier="cold",place="1"}', values: '1+0x180'}
      - {series: 'thermocline_reads_total{namespace="a",cluster="demo",node="main-0"}', values: '0+6000x180'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="demo",node="main-0",tier="hot"}', values: '0+5400x120 651000+3000x59'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="demo",node="main-0",tier="cold"}', values: '0+600x120 75000+3000x59'}
      # Always 50 %.
      - {series: 'thermocline_tier_price_per_gibibyte_month{namespace="a",cluster="steady",tier="hot",place="0"}', values: '1+0x180'}
      - {series: 'thermocline_tier_price_per_gibibyte_month{namespace="a",cluster="steady",tier="cold",place="1"}', values: '1+0x180'}
      - {series: 'thermocline_reads_total{namespace="a",cluster="steady",node="main-0"}', values: '0+6000x180'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="steady",node="main-0",tier="hot"}', values: '0+3000x180'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="steady",node="main-0",tier="cold"}', values: '0+3000x180'}
      # The row cache takes over the reads of the fastest tier.
      - {series: 'thermocline_tier_price_per_gibibyte_month{namespace="a",cluster="cached",tier="hot",place="0"}', values: '1+0x180'}
      - {series: 'thermocline_tier_price_per_gibibyte_month{namespace="a",cluster="cached",tier="cold",place="1"}', values: '1+0x180'}
      - {series: 'thermocline_reads_total{namespace="a",cluster="cached",node="main-0"}', values: '0+6000x180'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="cached",node="main-0",tier="hot"}', values: '0+5400x120 648000+0x59'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="cached",node="main-0",tier="cold"}', values: '0+600x180'}
      # As the first, with one read per second.
      - {series: 'thermocline_tier_price_per_gibibyte_month{namespace="a",cluster="quiet",tier="hot",place="0"}', values: '1+0x180'}
      - {series: 'thermocline_tier_price_per_gibibyte_month{namespace="a",cluster="quiet",tier="cold",place="1"}', values: '1+0x180'}
      - {series: 'thermocline_reads_total{namespace="a",cluster="quiet",node="main-0"}', values: '0+60x180'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="quiet",node="main-0",tier="hot"}', values: '0+54x120 6510+30x59'}
      - {series: 'thermocline_tier_reads_total{namespace="a",cluster="quiet",node="main-0",tier="cold"}', values: '0+6x120 750+30x59'}
    alert_rule_test:
      - {eval_time: 2h, alertname: ThermoclineFastTierShareFalling, exp_alerts: []}
      - eval_time: 175m
        alertname: ThermoclineFastTierShareFalling
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: warning}
            exp_annotations: {summary: 'a/demo: the fastest tier and the row cache have lost 40% of all reads to slower tiers', runbook_url: docs/runbooks.md#thermoclinefasttiersharefalling}

  - interval: 1m
    input_series:
      - {series: 'thermocline_certificate_expiry_timestamp_seconds{namespace="a",cluster="demo",node="main-0"}', values: '500000+0x120'}
      - {series: 'thermocline_certificate_expiry_timestamp_seconds{namespace="a",cluster="fresh",node="main-0"}', values: '5000000+0x120'}
      - {series: 'thermocline_certificate_expiry_timestamp_seconds{namespace="a",cluster="renewed",node="main-0"}', values: '3600+60x120'}
      - {series: 'thermocline_certificate_expiry_timestamp_seconds{namespace="a",cluster="plaintext",node="main-0"}', values: '0+0x120'}
      - {series: 'thermocline_ca_expiry_timestamp_seconds{namespace="a",cluster="renewed",node="main-0",ca="intermediate"}', values: '90000+60x120'}
      - {series: 'thermocline_ca_expiry_timestamp_seconds{namespace="a",cluster="renewed",node="main-0",ca="root"}', values: '5000000+0x120'}
      - {series: 'thermocline_certificate_expiry_timestamp_seconds{namespace="a",cluster="old-root",node="main-0"}', values: '3600+60x120'}
      - {series: 'thermocline_ca_expiry_timestamp_seconds{namespace="a",cluster="old-root",node="main-0",ca="intermediate"}', values: '0+0x120'}
      - {series: 'thermocline_ca_expiry_timestamp_seconds{namespace="a",cluster="old-root",node="main-0",ca="root"}', values: '500000+0x120'}
    alert_rule_test:
      - eval_time: 2h
        alertname: ThermoclineCertificateExpires
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: warning}
            exp_annotations: {summary: 'a/demo: a TLS certificate or its CA expires within a week', runbook_url: docs/runbooks.md#thermoclinecertificateexpires}
          - exp_labels: {namespace: a, cluster: old-root, severity: warning}
            exp_annotations: {summary: 'a/old-root: a TLS certificate or its CA expires within a week', runbook_url: docs/runbooks.md#thermoclinecertificateexpires}

  - interval: 1m
    input_series:
      - {series: 'thermocline_backup_due_timestamp_seconds{namespace="a",cluster="demo",schedule="failing"}', values: '3600+0x480'}
      - {series: 'thermocline_backup_due_timestamp_seconds{namespace="a",cluster="demo",schedule="nightly"}', values: '3600+0x120 90000+0x360'}
    alert_rule_test:
      - {eval_time: 7h, alertname: ThermoclineBackupOverdue, exp_alerts: []}
      - eval_time: 8h
        alertname: ThermoclineBackupOverdue
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, schedule: failing, severity: warning}
            exp_annotations: {summary: 'a/demo: a backup of schedule failing is overdue by 7h 0m 0s', runbook_url: docs/runbooks.md#thermoclinebackupoverdue}

  - interval: 1m
    input_series:
      - {series: 'thermocline_backup_restorable_timestamp_seconds{namespace="a",cluster="demo",schedule="stalled"}', values: '0+0x20'}
      - {series: 'thermocline_backup_restorable_timestamp_seconds{namespace="a",cluster="demo",schedule="current"}', values: '0+60x20'}
    alert_rule_test:
      - {eval_time: 4m, alertname: ThermoclineBackupLag, exp_alerts: []}
      - eval_time: 10m
        alertname: ThermoclineBackupLag
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, schedule: stalled, severity: warning}
            exp_annotations: {summary: 'a/demo: schedule stalled cannot restore the last 10m 0s', runbook_url: docs/runbooks.md#thermoclinebackuplag}

  - interval: 1m
    input_series:
      - {series: 'thermocline_edge_staleness_seconds{namespace="a",cluster="demo",node="node-3"}', values: '0+60x30'}
      - {series: 'thermocline_edge_staleness_seconds{namespace="a",cluster="healthy",node="node-3"}', values: '0.2+0x30'}
    alert_rule_test:
      - eval_time: 20m
        alertname: ThermoclineEdgeStale
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: node-3, severity: warning}
            exp_annotations: {summary: 'a/node-3: the edge is more than 30 seconds behind the Active layer', runbook_url: docs/runbooks.md#thermoclineedgestale}

  - interval: 1m
    input_series:
      - {series: 'thermocline_authority_phase{namespace="a",cluster="demo",node="node-3",phase="halted"}', values: '1+0x30'}
      - {series: 'thermocline_authority_phase{namespace="a",cluster="healthy",node="node-3",phase="halted"}', values: '0+0x30'}
    alert_rule_test:
      - eval_time: 20m
        alertname: ThermoclineAuthorityHalted
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: critical}
            exp_annotations: {summary: 'a/demo: a validator sees no quorum, so the archive may be unavailable', runbook_url: docs/runbooks.md#thermoclineauthorityhalted}

  - interval: 1m
    input_series:
      - {series: 'thermocline_authority_phase{namespace="a",cluster="demo",node="node-3",phase="quarantined"}', values: '1+0x30'}
      - {series: 'thermocline_authority_phase{namespace="a",cluster="healthy",node="node-3",phase="quarantined"}', values: '0+0x30'}
    alert_rule_test:
      - eval_time: 20m
        alertname: ThermoclineValidatorQuarantined
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: node-3, severity: warning}
            exp_annotations: {summary: 'a/node-3: the state of the validator diverged from that of its cell', runbook_url: docs/runbooks.md#thermoclinevalidatorquarantined}

  - interval: 1m
    input_series:
      - {series: 'thermocline_archive_lag_seconds{namespace="a",cluster="demo",node="node-3"}', values: '0+60x30'}
      - {series: 'thermocline_archive_lag_seconds{namespace="a",cluster="healthy",node="node-3"}', values: '1+0x30'}
    alert_rule_test:
      - eval_time: 20m
        alertname: ThermoclineArchiveBehind
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: warning}
            exp_annotations: {summary: 'a/demo: changes are not reaching the archive fast enough', runbook_url: docs/runbooks.md#thermoclinearchivebehind}

  - interval: 1m
    input_series:
      - {series: 'thermocline_archive_resyncs_total{namespace="a",cluster="demo",node="node-3"}', values: '0+0x10 1+0x20'}
      - {series: 'thermocline_archive_resyncs_total{namespace="a",cluster="healthy",node="node-3"}', values: '3+0x30'}
    alert_rule_test:
      - eval_time: 20m
        alertname: ThermoclineArchiveHistoryGap
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: warning}
            exp_annotations: {summary: 'a/demo: the archive was resynchronized and lacks some earlier versions', runbook_url: docs/runbooks.md#thermoclinearchivehistorygap}

  - name: Migrations keep failing while the number of their objects is constant
    interval: 1m
    input_series:
      - {series: 'thermocline_cluster_migrations{namespace="a",cluster="demo",phase="Failed"}', values: '64x130'}
      - {series: 'thermocline_cluster_migrations_failed_total{namespace="a",cluster="demo"}', values: '100+1x130'}
    alert_rule_test:
      - eval_time: 120m
        alertname: ThermoclineMigrationsFail
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: warning}
            exp_annotations: {summary: 'a/demo: 60 Migrations failed in the last hour', runbook_url: docs/runbooks.md#thermoclinemigrationsfail}

  - name: slow requests of either protocol fire, but not scans or rare requests
    interval: 1m
    input_series:
      - {series: 'thermocline_request_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",rpc="put",le="0.25"}', values: '0+500x30'}
      - {series: 'thermocline_request_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",rpc="put",le="1"}', values: '0+600x30'}
      - {series: 'thermocline_request_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",rpc="put",le="+Inf"}', values: '0+600x30'}
      - {series: 'thermocline_request_duration_seconds_count{namespace="a",cluster="demo",node="main-0",rpc="put"}', values: '0+600x30'}
      - {series: 'thermocline_redis_command_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",kind="read",le="0.25"}', values: '0+500x30'}
      - {series: 'thermocline_redis_command_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",kind="read",le="1"}', values: '0+600x30'}
      - {series: 'thermocline_redis_command_duration_seconds_bucket{namespace="a",cluster="demo",node="main-0",kind="read",le="+Inf"}', values: '0+600x30'}
      - {series: 'thermocline_redis_command_duration_seconds_count{namespace="a",cluster="demo",node="main-0",kind="read"}', values: '0+600x30'}
      - {series: 'thermocline_request_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",rpc="get",le="0.25"}', values: '0+599x30'}
      - {series: 'thermocline_request_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",rpc="get",le="1"}', values: '0+600x30'}
      - {series: 'thermocline_request_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",rpc="get",le="+Inf"}', values: '0+600x30'}
      - {series: 'thermocline_request_duration_seconds_count{namespace="a",cluster="demo",node="main-1",rpc="get"}', values: '0+600x30'}
      - {series: 'thermocline_request_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",rpc="scan",le="0.25"}', values: '0+0x30'}
      - {series: 'thermocline_request_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",rpc="scan",le="1"}', values: '0+600x30'}
      - {series: 'thermocline_request_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",rpc="scan",le="+Inf"}', values: '0+600x30'}
      - {series: 'thermocline_request_duration_seconds_count{namespace="a",cluster="demo",node="main-1",rpc="scan"}', values: '0+600x30'}
      - {series: 'thermocline_redis_command_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",kind="other",le="0.25"}', values: '0+0x30'}
      - {series: 'thermocline_redis_command_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",kind="other",le="1"}', values: '0+600x30'}
      - {series: 'thermocline_redis_command_duration_seconds_bucket{namespace="a",cluster="demo",node="main-1",kind="other",le="+Inf"}', values: '0+600x30'}
      - {series: 'thermocline_redis_command_duration_seconds_count{namespace="a",cluster="demo",node="main-1",kind="other"}', values: '0+600x30'}
      - {series: 'thermocline_redis_command_duration_seconds_bucket{namespace="a",cluster="demo",node="main-2",kind="write",le="0.25"}', values: '0+0x30'}
      - {series: 'thermocline_redis_command_duration_seconds_bucket{namespace="a",cluster="demo",node="main-2",kind="write",le="1"}', values: '0+6x30'}
      - {series: 'thermocline_redis_command_duration_seconds_bucket{namespace="a",cluster="demo",node="main-2",kind="write",le="+Inf"}', values: '0+6x30'}
      - {series: 'thermocline_redis_command_duration_seconds_count{namespace="a",cluster="demo",node="main-2",kind="write"}', values: '0+6x30'}
    alert_rule_test:
      - {eval_time: 8m, alertname: ThermoclineRequestLatencyHigh, exp_alerts: []}
      - eval_time: 20m
        alertname: ThermoclineRequestLatencyHigh
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-0, protocol: gRPC, severity: warning}
            exp_annotations: {summary: 'a/main-0: the p99 latency of gRPC requests is over 250 ms', runbook_url: docs/runbooks.md#thermoclinerequestlatencyhigh}
          - exp_labels: {namespace: a, cluster: demo, node: main-0, protocol: Redis, severity: warning}
            exp_annotations: {summary: 'a/main-0: the p99 latency of Redis requests is over 250 ms', runbook_url: docs/runbooks.md#thermoclinerequestlatencyhigh}

  - name: lasting Redis server errors fire, but not clients' mistakes or one election
    interval: 1m
    input_series:
      - {series: 'thermocline_redis_command_duration_seconds_count{namespace="a",cluster="demo",kind="write"}', values: '0+600x30'}
      - {series: 'thermocline_redis_server_errors_total{namespace="a",cluster="demo"}', values: '0+30x30'}
      - {series: 'thermocline_redis_command_duration_seconds_count{namespace="a",cluster="healthy",kind="write"}', values: '0+600x30'}
      - {series: 'thermocline_redis_errors_total{namespace="a",cluster="healthy",code="WRONGTYPE"}', values: '0+300x30'}
      - {series: 'thermocline_redis_server_errors_total{namespace="a",cluster="healthy"}', values: '0x17 200x12'}
    alert_rule_test:
      - {eval_time: 8m, alertname: ThermoclineRedisErrorRateHigh, exp_alerts: []}
      - eval_time: 20m
        alertname: ThermoclineRedisErrorRateHigh
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: critical}
            exp_annotations: {summary: 'a/demo: 5% of the Redis commands fail with a server error', runbook_url: docs/runbooks.md#thermoclinerediserrorratehigh}

  - name: a slow or crash-looping node is impaired until it recovers
    interval: 1m
    input_series:
      - {series: 'thermocline_node_health_score{namespace="a",cluster="demo",node="main-0",reason="SlowDisk"}', values: '40x20 stale'}
      - {series: 'thermocline_node_health_score{namespace="a",cluster="demo",node="main-1",reason="Restarting"}', values: '30 stale _ 30 stale _ 30 stale _ 30 stale _ 30 stale _ 30 stale _'}
      - {series: 'thermocline_node_health_score{namespace="a",cluster="demo",node="main-2",reason="Healthy"}', values: '100x30'}
      - {series: 'thermocline_node_health_score{namespace="a",cluster="demo",node="main-3",reason="Unreachable"}', values: '0x30'}
    alert_rule_test:
      - {eval_time: 8m, alertname: ThermoclineNodeImpaired, exp_alerts: []}
      - {eval_time: 30m, alertname: ThermoclineNodeImpaired, exp_alerts: []}
      - eval_time: 14m
        alertname: ThermoclineNodeImpaired
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, node: main-0, reason: SlowDisk, severity: warning}
            exp_annotations: {summary: 'a/main-0 is impaired: SlowDisk', runbook_url: docs/runbooks.md#thermoclinenodeimpaired}
          - exp_labels: {namespace: a, cluster: demo, node: main-1, reason: Restarting, severity: warning}
            exp_annotations: {summary: 'a/main-1 is impaired: Restarting', runbook_url: docs/runbooks.md#thermoclinenodeimpaired}

  - name: an urgent proposal waits until it is approved
    interval: 1m
    input_series:
      - {series: 'thermocline_cluster_urgent_proposals{namespace="a",cluster="demo"}', values: '2x10 0x10'}
      - {series: 'thermocline_cluster_urgent_proposals{namespace="a",cluster="healthy"}', values: '0x20'}
    alert_rule_test:
      - {eval_time: 3m, alertname: ThermoclineUrgentProposalWaiting, exp_alerts: []}
      - {eval_time: 15m, alertname: ThermoclineUrgentProposalWaiting, exp_alerts: []}
      - eval_time: 8m
        alertname: ThermoclineUrgentProposalWaiting
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, severity: warning}
            exp_annotations: {summary: 'a/demo: 2 urgent Migrations are waiting for approval', runbook_url: docs/runbooks.md#thermoclineurgentproposalwaiting}

  - name: a pool is at its limits until they are raised
    interval: 1m
    input_series:
      - {series: 'thermocline_pool_scaling_limited{namespace="a",cluster="demo",pool="main"}', values: '1x10 0x10'}
    alert_rule_test:
      - {eval_time: 15m, alertname: ThermoclineScalingLimited, exp_alerts: []}
      - eval_time: 8m
        alertname: ThermoclineScalingLimited
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, pool: main, severity: warning}
            exp_annotations: {summary: 'a/demo: pool main cannot grow any further', runbook_url: docs/runbooks.md#thermoclinescalinglimited}

  - name: a prefix is over its quota, and its writes are refused
    interval: 1m
    input_series:
      - {series: 'thermocline_prefix_over_quota{namespace="a",cluster="demo",rule="logs"}', values: '1x10 0x10'}
    alert_rule_test:
      - {eval_time: 15m, alertname: ThermoclinePrefixOverQuota, exp_alerts: []}
      - eval_time: 8m
        alertname: ThermoclinePrefixOverQuota
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, rule: logs, severity: warning}
            exp_annotations: {summary: 'a/demo: prefix rule logs is over its quota, and its writes are refused', runbook_url: docs/runbooks.md#thermoclineprefixoverquota}

  - name: a prefix is not kept within its tiers
    interval: 1m
    input_series:
      - {series: 'thermocline_prefix_misplaced{namespace="a",cluster="demo",rule="logs"}', values: '1x10 0x10'}
    alert_rule_test:
      - {eval_time: 15m, alertname: ThermoclinePrefixMisplaced, exp_alerts: []}
      - eval_time: 8m
        alertname: ThermoclinePrefixMisplaced
        exp_alerts:
          - exp_labels: {namespace: a, cluster: demo, rule: logs, severity: warning}
            exp_annotations: {summary: 'a/demo: prefix rule logs is not kept within its tiers', runbook_url: docs/runbooks.md#thermoclineprefixmisplaced}

  - name: two failed Migrations do not fire
    interval: 7m
    input_series:
      - {series: 'thermocline_cluster_migrations_failed_total{namespace="a",cluster="demo"}', values: '5x12 7x8'}
    alert_rule_test:
      - {eval_time: 120m, alertname: ThermoclineMigrationsFail, exp_alerts: []}
