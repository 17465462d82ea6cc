# Deliberate changes since 47d13a7, by contract. `change` is the line that the test reports.
flags:
  - change: "thermocline-node --max-request-mebibytes | defaults-to [256] -> [auto]"
    reason: A fixed 256 MiB could exceed the memory limit. `auto` is still 256 on a large node (docs/operations/upgrade.md).
  - change: "thermocline-node --max-scans | defaults-to [32] -> [auto]"
    reason: 32 scans could exceed the memory limit. `auto` is still 32 on a large node (docs/operations/upgrade.md).

# Sizes and durations take more notations. crds/tests/released_values_test.rs checks that released values keep their meaning,
# and crds/tests/corpus/good/released-*.yaml holds each field at its released bounds.
crds:
  - subjects: &sizes
      - Migration.v1alpha1.spec.bytesPerSecond
      - MigrationPolicy.v1alpha1.spec.budget.bytesPerDay
      - MigrationPolicy.v1alpha1.spec.budget.bytesPerSecond
      - StorageCluster.v1alpha1.spec.defaults.resources.limits.memory
      - StoragePool.v1alpha1.spec.replication.shardSize
      - StoragePool.v1alpha1.spec.resources.limits.memory
      - StoragePool.v1alpha1.spec.tiers[].size
      - StorageTier.v1alpha1.spec.profile.cache
      - StorageTier.v1alpha1.spec.profile.compressionDictionary
      - StorageTier.v1alpha1.spec.profile.writeBuffer
      - StorageTier.v1alpha1.spec.reserve
      - StorageTier.v1alpha1.spec.size
      - StorageTier.v1alpha1.spec.throttle
    change: >-
      pattern [^([1-9][0-9]{0,14}|[1-9][0-9]{0,5}(Ki|Mi|Gi|Ti|k|M|G|T))$]
      -> [^\+?(0*[1-9][0-9]*(\.[0-9]*)?|0*\.0*[1-9][0-9]*)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$]
    reason: A size is any positive Kubernetes quantity. The new pattern matches everything that the old one did.
  - subjects: *sizes
    change: type [string] -> []
    reason: A size is a string or an integer (`x-kubernetes-int-or-string`), as in the built-in Kubernetes types.
  - subjects:
      - MigrationPolicy.v1alpha1.spec.cooldown
      - MigrationPolicy.v1alpha1.spec.evaluationInterval
      - MigrationPolicy.v1alpha1.spec.minResidency
      - MigrationPolicy.v1alpha1.spec.temperatures.*.per
      - MigrationPolicy.v1alpha1.spec.temperatures.*.readWithin
      - MigrationPolicy.v1alpha1.spec.triggers.crossZoneLatency
      - MigrationPolicy.v1alpha1.spec.triggers.nodeLostAfter
      - StorageTier.v1alpha1.spec.objective.readP99
    change: >-
      pattern [^([1-9][0-9]{0,5}(ms|s|m|h)){1,4}$]
      -> [^\+?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h)){1,8})$]
    reason: A duration is any Go duration that is not negative. The new pattern matches everything that the old one did.
  - subjects:
      - MigrationPolicy.v1alpha1.spec.budget.bytesPerDay
      - StorageTier.v1alpha1.spec.reserve
    change: rule [] -> ["type(self) != int || self > 0"]
    reason: The rule restricts only integers, which were refused. The pattern refuses zero in a string.
  - subjects:
      - MigrationPolicy.v1alpha1.spec.temperatures.*.readWithin
    change: rule [] -> ["duration(self) >= duration('1ms')"]
    reason: The old pattern allowed nothing shorter, and the new one does.
  - subjects:
      - Migration.v1alpha1.spec.bytesPerSecond
      - MigrationPolicy.v1alpha1.spec.budget.bytesPerSecond
    change: >-
      rule ["!isQuantity(self) || quantity(self).compareTo(quantity('1Ki')) >= 0"]
      -> ["(type(self) != int && !isQuantity(self)) || (type(self) == int ? quantity('0').add(int(self)) :
      quantity(self)).compareTo(quantity('1Ki')) >= 0"]
    reason: &same-bound The bound is unchanged for strings, and now also applies to integers.
  - subjects:
      - StorageCluster.v1alpha1.spec.defaults.resources.limits.memory
      - StoragePool.v1alpha1.spec.resources.limits.memory
    change: >-
      rule ["!isQuantity(self) || quantity(self).compareTo(quantity('64Mi')) >= 0"]
      -> ["(type(self) != int && !isQuantity(self)) || (type(self) == int ? quantity('0').add(int(self)) :
      quantity(self)).compareTo(quantity('64Mi')) >= 0"]
    reason: *same-bound
  - subjects:
      - StoragePool.v1alpha1.spec.replication.shardSize
      - StorageTier.v1alpha1.spec.profile.cache
    change: >-
      rule ["!isQuantity(self) || quantity(self).compareTo(quantity('1Mi')) >= 0"]
      -> ["(type(self) != int && !isQuantity(self)) || (type(self) == int ? quantity('0').add(int(self)) :
      quantity(self)).compareTo(quantity('1Mi')) >= 0"]
    reason: *same-bound
  - subjects:
      - StoragePool.v1alpha1.spec.tiers[].size
      - StorageTier.v1alpha1.spec.size
    change: >-
      rule ["!isQuantity(self) || quantity(self).compareTo(quantity('8Mi')) >= 0"]
      -> ["(type(self) != int && !isQuantity(self)) || (type(self) == int ? quantity('0').add(int(self)) :
      quantity(self)).compareTo(quantity('8Mi')) >= 0"]
    reason: *same-bound
  - subjects:
      - StorageTier.v1alpha1.spec
    change: >-
      rule ["!has(self.reserve) || !isQuantity(self.reserve) || !isQuantity(self.size) ||
      quantity(self.reserve).compareTo(quantity(self.size)) < 0"]
      -> ["!has(self.reserve) || (type(self.reserve) != int && !isQuantity(self.reserve)) || (type(self.size) != int &&
      !isQuantity(self.size)) || (type(self.reserve) == int ? quantity('0').add(int(self.reserve)) :
      quantity(self.reserve)).compareTo((type(self.size) == int ? quantity('0').add(int(self.size)) : quantity(self.size))) < 0"]
    reason: *same-bound
  - subjects:
      - StorageTier.v1alpha1.spec.profile.compressionDictionary
    change: >-
      rule ["!isQuantity(self) || quantity(self).compareTo(quantity('1Mi')) <= 0"]
      -> ["(type(self) != int && !isQuantity(self)) || (type(self) == int ? quantity('0').add(int(self)) :
      quantity(self)).compareTo(quantity('1Mi')) <= 0",
      "type(self) != int || self > 0"]
    reason: *same-bound
  - subjects:
      - StorageTier.v1alpha1.spec.profile.writeBuffer
    change: >-
      rule ["!isQuantity(self) || quantity(self).compareTo(quantity('64Gi')) <= 0",
      "!isQuantity(self) || quantity(self).compareTo(quantity('64Ki')) >= 0"]
      -> ["(type(self) != int && !isQuantity(self)) || (type(self) == int ? quantity('0').add(int(self)) :
      quantity(self)).compareTo(quantity('64Gi')) <= 0",
      "(type(self) != int && !isQuantity(self)) || (type(self) == int ? quantity('0').add(int(self)) :
      quantity(self)).compareTo(quantity('64Ki')) >= 0"]
    reason: *same-bound
  - subjects:
      - StorageTier.v1alpha1.spec.throttle
    change: >-
      rule ["!isQuantity(self) || quantity(self).compareTo(quantity('4Ki')) >= 0"]
      -> ["(type(self) != int && !isQuantity(self)) || (type(self) == int ? quantity('0').add(int(self)) :
      quantity(self)).compareTo(quantity('4Ki')) >= 0"]
    reason: *same-bound
  - change: >-
      StoragePool.v1alpha1.spec | rule ["self.replicas >= self.replication.data + (self.replication.data == 2 ? 1 : 0)"]
      -> ["(has(self.layer) ? self.layer : 'Active') == (has(oldSelf.layer) ? oldSelf.layer : 'Active')",
      "has(self.tiers) == (self.layer != 'Edge')",
      "self.layer != 'Active' || self.replicas >= self.replication.data + (self.replication.data == 2 ? 1 : 0)",
      "self.layer != 'Authority' || self.replicas == 4",
      "self.layer != 'Edge' || (has(self.region) && self.replicas >= 1)",
      "self.layer == 'Active' || !(has(self.archive) || has(self.replication.shardSize) || self.replication.data != 2)",
      "self.layer == 'Edge' || !(has(self.region) || has(self.cacheSize))"]
    reason: A pool without the new fields has layer Active. For it, these rules require tiers and enough replicas, as before.
  - change: >-
      StorageCluster.v1alpha1.spec.listeners | rule []
      -> ["!has(self.redis) || !(self.redis in [self.kv, self.admin, self.http, self.peer])"]
    reason: The rule restricts only the new field.
  - change: >-
      StoragePool.v1alpha1 | subresource [scale {"specReplicasPath":".spec.replicas","statusReplicasPath":".status.replicas"}]
      -> [scale {"labelSelectorPath":".status.selector","specReplicasPath":".spec.replicas","statusReplicasPath":".status.replicas"}]
    reason: The scale subresource gains the selector that a HorizontalPodAutoscaler needs.
