# Alerting rules, for Prometheus (`rule_files`) and for the Prometheus Operator (the chart's `monitoring.rules.enabled`).
# docs/runbooks.md has a section for each alert. The rules use the labels namespace, cluster, node and tier.
# Runbook URLs are paths in the repository. The chart prefixes them with `monitoring.rules.source`.
groups:
  - name: thermocline
    rules:
      - alert: ThermoclineShardWithoutLeader
        expr: max by (namespace, cluster) (thermocline_replicas_leaderless) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: {{ $value }} shards have no leader and accept no writes'
          runbook_url: docs/runbooks.md#thermoclineshardwithoutleader

      - alert: ThermoclineShardSingleCopy
        expr: sum by (namespace, cluster) (thermocline_shards_single_copy) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: {{ $value }} shards have only one current copy of their data'
          runbook_url: docs/runbooks.md#thermoclineshardsinglecopy

      - alert: ThermoclineDiskFailed
        expr: max by (namespace, cluster, node) (thermocline_node_unfit{cause="disk_failed"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: a disk hangs or returns errors, so the node is not ready'
          runbook_url: docs/runbooks.md#thermoclinediskfailed

      - alert: ThermoclineDiskFull
        expr: max by (namespace, cluster, node) (thermocline_node_unfit{cause=~"disk_full|tier_full"}) == 1 unless on (namespace, cluster, node) thermocline_tier_under_reserve == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: the device of the log is full, or a quota is used up'
          runbook_url: docs/runbooks.md#thermoclinediskfull

      - alert: ThermoclineWritesRefused
        expr: max by (namespace, cluster, node, tier) (thermocline_tier_under_reserve) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: the device of tier {{ $labels.tier }} is under its free space reserve, so writes may be refused'
          runbook_url: docs/runbooks.md#thermoclinewritesrefused

      - alert: ThermoclineTiersFull
        expr: increase(thermocline_writes_refused_total[5m]) > 0 unless on (namespace, cluster, node) thermocline_tier_under_reserve == 1
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: writes are refused because the tiers are full'
          runbook_url: docs/runbooks.md#thermoclinetiersfull

      - alert: ThermoclineTierDamaged
        expr: max by (namespace, cluster, node, tier) (thermocline_tier_damaged) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: tier {{ $labels.tier }} has unreadable files'
          runbook_url: docs/runbooks.md#thermoclinetierdamaged

      - alert: ThermoclineDamageRemains
        expr: max by (namespace, cluster, node) (thermocline_replicas_damaged + thermocline_files_damaged) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: corrupt data has not been repaired'
          runbook_url: docs/runbooks.md#thermoclinedamageremains

      - alert: ThermoclineCorruptionFound
        expr: max by (namespace, cluster, node) (increase(thermocline_corrupt_files_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: found a corrupt SST file, so a disk may be failing'
          runbook_url: docs/runbooks.md#thermoclinecorruptionfound

      - alert: ThermoclineScalingLimited
        expr: max by (namespace, cluster, pool) (thermocline_pool_scaling_limited) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: pool {{ $labels.pool }} cannot grow any further'
          runbook_url: docs/runbooks.md#thermoclinescalinglimited

      - alert: ThermoclinePrefixOverQuota
        expr: max by (namespace, cluster, rule) (thermocline_prefix_over_quota) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: prefix rule {{ $labels.rule }} is over its quota, and its writes are refused'
          runbook_url: docs/runbooks.md#thermoclineprefixoverquota

      - alert: ThermoclinePrefixMisplaced
        expr: max by (namespace, cluster, rule) (thermocline_prefix_misplaced) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: prefix rule {{ $labels.rule }} is not kept within its tiers'
          runbook_url: docs/runbooks.md#thermoclineprefixmisplaced

      - alert: ThermoclineNodesMissing
        expr: max by (namespace, cluster) (thermocline_cluster_nodes{state="wanted"}) - on (namespace, cluster) max by (namespace, cluster) (thermocline_cluster_nodes{state="serving"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: {{ $value }} nodes are not serving'
          runbook_url: docs/runbooks.md#thermoclinenodesmissing

      - alert: ThermoclineNodeImpaired
        # The window bridges the times in which a restarting node has the reason Unreachable.
        expr: min by (namespace, cluster, node, reason) (min_over_time(thermocline_node_health_score{reason=~"SlowDisk|Restarting"}[5m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }} is impaired: {{ $labels.reason }}'
          runbook_url: docs/runbooks.md#thermoclinenodeimpaired

      - alert: ThermoclineStoreNotReady
        expr: max by (namespace, cluster) (thermocline_cluster_ready) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }} has not been Ready for 30 minutes'
          runbook_url: docs/runbooks.md#thermoclinestorenotready

      - alert: ThermoclineReplicaFailed
        expr: max by (namespace, cluster, node) (thermocline_replicas_failed) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: {{ $value }} replicas have failed, so their shards are under-replicated'
          runbook_url: docs/runbooks.md#thermoclinereplicafailed

      - alert: ThermoclineClockOutlier
        expr: max by (namespace, cluster, node) (thermocline_clock_state{state="outlier"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: the wall clock disagrees with the other nodes'
          runbook_url: docs/runbooks.md#thermoclineclockoutlier

      - alert: ThermoclineClockInDoubt
        expr: max by (namespace, cluster, node) (thermocline_clock_state{state="in_doubt"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: no majority confirms the wall clock, so records may expire late'
          runbook_url: docs/runbooks.md#thermoclineclockindoubt

      - alert: ThermoclineShardClockAhead
        expr: sum by (namespace, cluster) (thermocline_replicas_clock_ahead) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: {{ $value }} replicas have a shard clock in the future, so their records do not expire'
          runbook_url: docs/runbooks.md#thermoclineshardclockahead

      - alert: ThermoclineDiskFillsUp
        # Over 75 % full, and full within 24 hours at the growth rate of the last 6 hours.
        expr: thermocline_disk_usage_ratio > 0.75 and predict_linear(thermocline_disk_usage_ratio[6h], 24 * 3600) > 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: the device of tier {{ $labels.tier }} is {{ $value | humanizePercentage }} full and is predicted to fill up within 24 hours'
          runbook_url: docs/runbooks.md#thermoclinediskfillsup

      - alert: ThermoclineWritersHeldUp
        expr: rate(thermocline_stall_seconds_total[5m]) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: RocksDB stalls writes {{ $value | humanizePercentage }} of the time'
          runbook_url: docs/runbooks.md#thermoclinewritersheldup

      - alert: ThermoclineOverloaded
        expr: sum by (namespace, cluster, node) (rate(thermocline_admission_refused_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }} refuses {{ $value | humanize }} requests per second because its admission queue is full'
          runbook_url: docs/runbooks.md#thermoclineoverloaded

      - alert: ThermoclineCpuOverloaded
        expr: max by (namespace, cluster, node) (avg_over_time(thermocline_cpu_usage_ratio[5m])) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }} uses {{ $value | humanizePercentage }} of its CPU limit'
          runbook_url: docs/runbooks.md#thermoclinecpuoverloaded

      - alert: ThermoclineIoOverloaded
        expr: max by (namespace, cluster, node) (avg_over_time(thermocline_io_saturation_ratio[5m])) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: a device is {{ $value | humanizePercentage }} saturated'
          runbook_url: docs/runbooks.md#thermoclineiooverloaded

      - alert: ThermoclineReadLatencyHigh
        # A tier without spec.objective.readP99 is held to 250 ms. Under one read per second, a p99 says too little.
        expr: |
          histogram_quantile(0.99, sum by (namespace, cluster, node, tier, le) (rate(thermocline_tier_read_duration_seconds_bucket[5m])))
            > on (namespace, cluster, tier) group_left () (
              max by (namespace, cluster, tier) (thermocline_tier_read_objective_seconds)
              or 0.25 * group by (namespace, cluster, tier) (thermocline_tier_reads_total)
            )
          and on (namespace, cluster, node, tier) rate(thermocline_tier_reads_total[5m]) >= 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: the p99 read latency of tier {{ $labels.tier }} is {{ $value | humanizeDuration }}, which is over its objective'
          runbook_url: docs/runbooks.md#thermoclinereadlatencyhigh

      - alert: ThermoclineRequestLatencyHigh
        # Scans and Redis commands of kind other, such as KEYS, take as long as their range needs.
        expr: |
          label_replace(
            histogram_quantile(0.99, sum by (namespace, cluster, node, le) (rate(thermocline_request_duration_seconds_bucket{rpc!="scan"}[5m]))) > 0.25
              and sum by (namespace, cluster, node) (rate(thermocline_request_duration_seconds_count{rpc!="scan"}[5m])) >= 1,
            "protocol", "gRPC", "", ""
          )
          or
          label_replace(
            histogram_quantile(0.99, sum by (namespace, cluster, node, le) (rate(thermocline_redis_command_duration_seconds_bucket{kind!="other"}[5m]))) > 0.25
              and sum by (namespace, cluster, node) (rate(thermocline_redis_command_duration_seconds_count{kind!="other"}[5m])) >= 1,
            "protocol", "Redis", "", ""
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: the p99 latency of {{ $labels.protocol }} requests is over 250 ms'
          runbook_url: docs/runbooks.md#thermoclinerequestlatencyhigh

      - alert: ThermoclineErrorRateHigh
        # A code has no series before its first error. The `for` outlasts the window, so one election does not fire the alert.
        expr: |
          sum by (namespace, cluster) (rate(thermocline_requests_total{code=~"INTERNAL|UNAVAILABLE|UNKNOWN|DATA_LOSS|RESOURCE_EXHAUSTED"}[5m]))
            / sum by (namespace, cluster) (rate(thermocline_requests_total[5m])) > 0.01
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: {{ $value | humanizePercentage }} of the requests fail with a server error'
          runbook_url: docs/runbooks.md#thermoclineerrorratehigh

      - alert: ThermoclineRedisErrorRateHigh
        expr: |
          sum by (namespace, cluster) (rate(thermocline_redis_server_errors_total[5m]))
            / sum by (namespace, cluster) (rate(thermocline_redis_command_duration_seconds_count[5m])) > 0.01
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: {{ $value | humanizePercentage }} of the Redis commands fail with a server error'
          runbook_url: docs/runbooks.md#thermoclinerediserrorratehigh

      - alert: ThermoclineFastTierShareFalling
        # The share of the reads that go to slower tiers is 20 points higher than in the 6 hours that ended an hour ago.
        # Row cache hits count as fast reads. The operator's price metric identifies the slower tiers.
        expr: |
          sum by (namespace, cluster) (rate(thermocline_tier_reads_total[15m]) and on (namespace, cluster, tier) thermocline_tier_price_per_gibibyte_month{place!="0"})
            / (sum by (namespace, cluster) (rate(thermocline_reads_total[15m])) >= 10)
          -
          sum by (namespace, cluster) (rate(thermocline_tier_reads_total[6h] offset 1h) and on (namespace, cluster, tier) thermocline_tier_price_per_gibibyte_month{place!="0"})
            / sum by (namespace, cluster) (rate(thermocline_reads_total[6h] offset 1h))
          > 0.2
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: the fastest tier and the row cache have lost {{ $value | humanizePercentage }} of all reads to slower tiers'
          runbook_url: docs/runbooks.md#thermoclinefasttiersharefalling

      - alert: ThermoclineMigrationsFail
        # increase() extrapolates, so two failures can yield slightly more than 2.
        expr: sum by (namespace, cluster) (increase(thermocline_cluster_migrations_failed_total[1h])) > 2.5
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: {{ printf "%.0f" $value }} Migrations failed in the last hour'
          runbook_url: docs/runbooks.md#thermoclinemigrationsfail

      - alert: ThermoclineUrgentProposalWaiting
        expr: max by (namespace, cluster) (thermocline_cluster_urgent_proposals) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: {{ $value }} urgent Migrations are waiting for approval'
          runbook_url: docs/runbooks.md#thermoclineurgentproposalwaiting

      - alert: ThermoclineMovesLoop
        expr: max by (namespace, cluster) (thermocline_cluster_moves_back) > 10
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: {{ $value }} shard moves in the last 24 hours returned a replica to a node that it had left'
          runbook_url: docs/runbooks.md#thermoclinemovesloop

      - alert: ThermoclineCertificateExpires
        # A short-lived certificate that is still being renewed does not count, but the CAs above it do.
        expr: |
          min by (namespace, cluster) (
            (
              (thermocline_certificate_expiry_timestamp_seconds > 0) - time() < 7 * 86400
              unless changes(thermocline_certificate_expiry_timestamp_seconds[1d]) > 0
            ) or (
              (thermocline_ca_expiry_timestamp_seconds > 0) - time() < 7 * 86400
              unless changes(thermocline_ca_expiry_timestamp_seconds[1d]) > 0
            )
          )
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: a TLS certificate or its CA expires within a week'
          runbook_url: docs/runbooks.md#thermoclinecertificateexpires

      - alert: ThermoclineBackupOverdue
        # The due time follows the last complete backup, so this fits any schedule.
        expr: time() - max by (namespace, cluster, schedule) (thermocline_backup_due_timestamp_seconds) > 6 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: a backup of schedule {{ $labels.schedule }} is overdue by {{ humanizeDuration $value }}'
          runbook_url: docs/runbooks.md#thermoclinebackupoverdue

      - alert: ThermoclineBackupLag
        expr: time() - max by (namespace, cluster, schedule) (thermocline_backup_restorable_timestamp_seconds) > 120
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: schedule {{ $labels.schedule }} cannot restore the last {{ humanizeDuration $value }}'
          runbook_url: docs/runbooks.md#thermoclinebackuplag

      - alert: ThermoclineEdgeStale
        expr: max by (namespace, cluster, node) (thermocline_edge_staleness_seconds) > 30
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: the edge is more than 30 seconds behind the Active layer'
          runbook_url: docs/runbooks.md#thermoclineedgestale

      - alert: ThermoclineAuthorityHalted
        expr: max by (namespace, cluster) (thermocline_authority_phase{phase="halted"}) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: a validator sees no quorum, so the archive may be unavailable'
          runbook_url: docs/runbooks.md#thermoclineauthorityhalted

      - alert: ThermoclineValidatorQuarantined
        expr: max by (namespace, cluster, node) (increase(thermocline_authority_rebuilds_total[30m]) > 0 or thermocline_authority_phase{phase="quarantined"} == 1)
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.node }}: the state of the validator diverged from that of its cell'
          runbook_url: docs/runbooks.md#thermoclinevalidatorquarantined

      - alert: ThermoclineArchiveBehind
        expr: max by (namespace, cluster) (thermocline_archive_lag_seconds > 300 or thermocline_archive_spool_bytes / thermocline_archive_spool_limit_bytes > 0.5)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: changes are not reaching the archive fast enough'
          runbook_url: docs/runbooks.md#thermoclinearchivebehind

      - alert: ThermoclineArchiveHistoryGap
        expr: sum by (namespace, cluster) (increase(thermocline_archive_resyncs_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }}: the archive was resynchronized and lacks some earlier versions'
          runbook_url: docs/runbooks.md#thermoclinearchivehistorygap

      - alert: ThermoclineOperatorAway
        # Clusters keep serving without an operator, but lost nodes are not replaced.
        expr: absent(thermocline_operator_leader == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No operator is the leader, so lost nodes are not replaced and spec changes are not applied
          runbook_url: docs/runbooks.md#thermoclineoperatoraway

      - alert: ThermoclineOperatorFails
        expr: sum by (namespace) (increase(thermocline_operator_reconciles_total{outcome="error"}[15m])) > 10
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ printf "%.0f" $value }} operator reconciliations failed in the last 15 minutes'
          runbook_url: docs/runbooks.md#thermoclineoperatorfails
