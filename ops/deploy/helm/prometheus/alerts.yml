# Alerts for a cluster. The Prometheus jobs must be named coordinator and storage.
# The page at runbook_url explains what to do about each alert.
groups:
  - name: pairdb-coordinators
    rules:
      - alert: CoordinatorDown
        expr: up{job="coordinator"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Coordinator {{ $labels.instance }} does not respond"
          description: "Prometheus could not reach its ops port for a minute."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatordown
      - alert: CoordinatorsAbsent
        # A pod that is gone is no target, so none of the other alerts would fire.
        expr: absent(up{job="coordinator"})
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus finds no coordinator"
          description: "All pods are gone, or Prometheus does not look for them."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatorsabsent
      - alert: CoordinatorNotReady
        expr: coordinator_ready == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Coordinator {{ $labels.instance }} is not ready"
          description: "GET /health/ready on its ops port gives the reason."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatornotready
      - alert: CoordinatorFailing
        expr: coordinator_verdict == 2
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Requests to coordinator {{ $labels.instance }} fail"
          description: "The command coordinator status says which, why, and what helps."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatorfailing
      - alert: CoordinatorDegraded
        expr: coordinator_verdict == 1
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: "Coordinator {{ $labels.instance }} has been degraded for six hours"
          description: "The command coordinator status says why, and what helps."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatordegraded
      - alert: CoordinatorRestarting
        expr: changes(process_start_time_seconds{job=~"coordinator|storage"}[15m]) > 2
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} {{ $labels.instance }} restarts repeatedly"
          description: "It restarted {{ $value }} times in 15 minutes."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatorrestarting
      - alert: CoordinatorErrorRateHigh
        expr: |
          sum by (job) (rate(coordinator_requests_total{code=~"UNAVAILABLE|INTERNAL|UNKNOWN|DEADLINE_EXCEEDED|DATA_LOSS"}[5m]))
            / sum by (job) (rate(coordinator_requests_total[5m])) > 0.01
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of requests fail"
          description: "Failures that the clients did not cause, on all coordinators."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatorerrorratehigh
      - alert: CoordinatorLatencyHigh
        expr: |
          histogram_quantile(0.95,
            sum by (method, le) (rate(coordinator_request_duration_seconds_bucket{method=~"WriteKeyValue|ReadKeyValue|DeleteKeyValue"}[5m]))) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "p95 of {{ $labels.method }} is {{ $value | humanizeDuration }}"
          description: "It is above 100 ms on all coordinators together."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatorlatencyhigh
      - alert: CoordinatorQuorumFailures
        expr: |
          sum(rate(coordinator_quorum_failures_total[5m]))
            / sum(rate(coordinator_requests_total{method=~"WriteKeyValue|ReadKeyValue|DeleteKeyValue"}[5m])) > 0.001
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of operations fail without a quorum"
          description: "Too few replicas of their keys respond."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatorquorumfailures
      - alert: CoordinatorProcessorBusy
        expr: rate(process_cpu_seconds_total{job="coordinator"}[5m]) / on (instance, job) go_available_processors > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Coordinator {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its CPUs"
          description: "It will soon reject requests (OVERLOADED)."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatorprocessorbusy
      - alert: CoordinatorCacheHitRateLow
        expr: |
          sum by (instance, cache) (rate(coordinator_cache_hits_total[10m]))
            / (sum by (instance, cache) (rate(coordinator_cache_hits_total[10m])) + sum by (instance, cache) (rate(coordinator_cache_misses_total[10m])) > 1) < 0.8
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Hit rate of cache {{ $labels.cache }} on {{ $labels.instance }} is {{ $value | humanizePercentage }}"
          description: "Each miss is a query to the metadata store."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatorcachehitratelow
      - alert: CoordinatorConnectionsRejected
        expr: increase(coordinator_connections_rejected_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Coordinator {{ $labels.instance }} rejects connections"
          description: "The limit server.max_connections is reached."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatorconnectionsrejected
      - alert: CoordinatorLargeCollection
        expr: max by (tenant) (coordinator_large_collection_members) >= 4096
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A collection of tenant {{ $labels.tenant }} has {{ $value }} members"
          description: "Every command on it is slow, and it cannot grow beyond redis.max_members. The coordinator's log names the key."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatorlargecollection
      - alert: CoordinatorRejectsLoad
        expr: |
          sum by (instance) (rate(coordinator_requests_total{code="RESOURCE_EXHAUSTED"}[5m]))
            / sum by (instance) (rate(coordinator_requests_total[5m])) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Coordinator {{ $labels.instance }} rejects {{ $value | humanizePercentage }} of its requests"
          description: "They exceed a limit of their tenant, or of the coordinator."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatorrejectsload
      - alert: CoordinatorBackgroundErrors
        expr: sum by (instance, work) (increase(coordinator_background_errors_total[10m])) > 10
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.work }} fails on {{ $labels.instance }}"
          description: "This is background work. The log has the error."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#coordinatorbackgrounderrors
      - alert: TenantFailing
        expr: |
          sum by (tenant) (rate(coordinator_tenant_failures_total[5m]))
            / sum by (tenant) (rate(coordinator_tenant_requests_total[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of tenant {{ $labels.tenant }}'s requests fail"
          description: "Other tenants may not be affected. Check for keys whose nodes are down."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#tenantfailing
  - name: pairdb-dependencies
    rules:
      - alert: DependencyDown
        expr: coordinator_dependency_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The {{ $labels.dependency }} store does not work for {{ $labels.instance }}"
          description: "It does not respond, or refuses writes. Requests that do not need it are still served."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#dependencydown
      - alert: DependencySlow
        expr: coordinator_dependency_latency_seconds > 0.25
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.dependency }} takes {{ $value | humanizeDuration }} to respond to {{ $labels.instance }}"
          description: "Measured once per scrape."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#dependencyslow
      - alert: IdempotencyRecordsLost
        # A coordinator may find a loss before its first scrape.
        expr: increase(coordinator_idempotency_losses_total[1h]) > 0 or (coordinator_idempotency_losses_total > 0 unless coordinator_idempotency_losses_total offset 1h)
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has found that the idempotency store has lost records"
          description: "A retry of a request whose record is lost takes effect again."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#idempotencyrecordslost
      - alert: MetadataPoolExhausted
        expr: coordinator_metadata_pool_acquired / coordinator_metadata_pool_max > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses almost all of its connections to the metadata store"
          description: "Calls wait for a connection. The limit is metadata.max_connections."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#metadatapoolexhausted
  - name: pairdb-replicas
    rules:
      - alert: StorageNodeUnavailable
        expr: max by (node) (coordinator_replica_up) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Storage node {{ $labels.node }} is unavailable to all coordinators"
          description: "Writes that it misses are kept as hints."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagenodeunavailable
      - alert: StorageNodePartlyUnavailable
        expr: min by (node) (coordinator_replica_up) == 0 and max by (node) (coordinator_replica_up) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Storage node {{ $labels.node }} is unavailable to some coordinators"
          description: "The cause is probably the network, not the node."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagenodepartlyunavailable
      - alert: ClocksDisagree
        expr: |
          max by (node) (abs(coordinator_replica_clock_offset_seconds)) > 1
            or abs(coordinator_clock_correction_seconds) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.node }}{{ $labels.instance }} differs from most others by {{ $value | humanizeDuration }}"
          description: "Coordinators correct their clocks. A storage node that is a minute behind rejects new writes."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#clocksdisagree
      - alert: ReplicaErrorsHigh
        expr: |
          sum by (node) (rate(coordinator_replica_errors_total[5m]))
            / sum by (node) (rate(coordinator_replica_call_duration_seconds_count[5m])) > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of calls to {{ $labels.node }} fail"
          description: "The node is reachable, but rejects calls or responds too late."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#replicaerrorshigh
      - alert: ReplicaSlow
        expr: histogram_quantile(0.95, sum by (node, le) (rate(coordinator_replica_call_duration_seconds_bucket{kind!="apply"}[5m]))) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "p95 of reads on {{ $labels.node }} is {{ $value | humanizeDuration }}"
          description: "Reads use other replicas if possible."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#replicaslow
      - alert: HintsPending
        expr: max by (node) (coordinator_hints_oldest_seconds) > 600 and max by (node) (coordinator_replica_up) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Storage node {{ $labels.node }} is available, but has had pending hints for {{ $value | humanizeDuration }}"
          description: "They are not delivered, or not fast enough."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#hintspending
      - alert: HintsAboutToExpire
        expr: max by (node) (coordinator_hints_oldest_seconds) > 64800
        labels:
          severity: critical
        annotations:
          summary: "Hints for {{ $labels.node }} expire within 6 hours"
          description: "After that, replicas must be compared to bring the node up to date."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#hintsabouttoexpire
      - alert: HintsGivenUp
        expr: sum by (instance) (increase(coordinator_hints_given_up_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no space for hints"
          description: "Hints are dropped. Their ranges must be compared later."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#hintsgivenup
      - alert: RangesDirty
        expr: max by (node) (coordinator_dirty_ranges) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Storage node {{ $labels.node }} has {{ $value }} ranges that must be compared"
          description: "It has missed writes, and has not caught up."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#rangesdirty
      - alert: ConflictsHigh
        expr: |
          sum(rate(coordinator_conflicts_detected_total[10m]))
            / sum(rate(coordinator_requests_total{method=~"WriteKeyValue|DeleteKeyValue"}[10m])) > 0.05
        for: 15m
        labels:
          severity: info
        annotations:
          summary: "{{ $value | humanizePercentage }} of writes conflict"
          description: "Clients write the same keys at the same time."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#conflictshigh
      - alert: RingDiffers
        expr: max(coordinator_ring_epoch) != min(coordinator_ring_epoch)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Coordinators do not agree on the ring"
          description: "One of them has not received a change for five minutes."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#ringdiffers
      - alert: ErasureOverdue
        expr: time() - (max by (job) (coordinator_erased_before_timestamp_seconds) > 0) > max by (job) (coordinator_erasure_deadline_seconds)
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Values that were deleted {{ $value | humanizeDuration }} ago may still be on disk"
          description: "A storage node is down, or cannot rewrite its files in time."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#erasureoverdue
      - alert: BackupTooOld
        # Single backups report no interval, and count as nightly.
        expr: >-
          time() - (max by (job) (coordinator_last_backup_timestamp_seconds) > 0)
          > (
          1.25 * (max by (job) (coordinator_backup_interval_seconds) > 0) + 120
          or 30 * 3600 * group by (job) (coordinator_last_backup_timestamp_seconds)
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The last backup began {{ $value | humanizeDuration }} ago"
          description: "The backup job fails, cannot keep up, or does not run."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#backuptooold
      - alert: BackupMissing
        expr: max by (job) (coordinator_last_backup_timestamp_seconds) == 0
        for: 30h
        labels:
          severity: warning
        annotations:
          summary: "The cluster knows of no backup"
          description: "No backup of all tenants has succeeded yet."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#backupmissing
      - alert: MetadataWentBack
        expr: coordinator_metadata_restorations_total > 0 unless coordinator_metadata_restorations_total offset 1h == coordinator_metadata_restorations_total
        labels:
          severity: warning
        annotations:
          summary: "The metadata store went back in time"
          description: "Coordinator {{ $labels.instance }} has restored it from the storage nodes."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#metadatawentback
      - alert: MetadataDiverged
        expr: coordinator_metadata_diverged == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The metadata store contradicts the storage nodes"
          description: "Tenants and nodes cannot be changed."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#metadatadiverged
      - alert: UpgradeUnfinished
        expr: max by (job) (coordinator_cluster_version_target - coordinator_cluster_version) > 0
        for: 3d
        labels:
          severity: warning
        annotations:
          summary: "An upgrade was not finished for three days"
          description: "Some processes support a newer cluster version. Finish the upgrade, or go back."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#upgradeunfinished
      - alert: MigrationStuck
        expr: changes(coordinator_migration_keys_moved[30m]) == 0 and coordinator_migration_keys_moved offset 30m >= 0
        labels:
          severity: warning
        annotations:
          summary: "Migration {{ $labels.migration }} has made no progress for 30 minutes"
          description: "It needs the old and the new replicas."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#migrationstuck
  - name: pairdb-identity-providers
    rules:
      - alert: IdentityProviderKeysMissing
        expr: coordinator_jwks_missing > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has no keys of an identity provider"
          description: "That provider's tokens get a temporary error there. The verdict names the provider."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#identityproviderkeysmissing
      - alert: IdentityProviderUnreachable
        expr: coordinator_jwks_failures > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot fetch the keys of an identity provider"
          description: "Tokens of new keys fail, and withdrawn keys stay valid."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#identityproviderunreachable
  # These warn 14 days ahead, but only in the last fifth of a lifetime: automatic renewals happen before that.
  - name: pairdb-credentials
    rules:
      - alert: CertificateExpiresSoon
        expr: |
          min by (job, file) (
            coordinator_certificate_expiry_time_seconds - time() < clamp_max(coordinator_certificate_lifetime_seconds / 5, 14 * 86400)
              or storage_certificate_expiry_time_seconds - time() < clamp_max(storage_certificate_lifetime_seconds / 5, 14 * 86400))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The certificate in {{ $labels.file }} expires in {{ $value | humanizeDuration }}"
          description: "At least one {{ $labels.job }} process uses it."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#certificateexpiressoon
      - alert: CertificateExpiresNow
        expr: |
          min by (job, file) (
            coordinator_certificate_expiry_time_seconds - time() < clamp_max(coordinator_certificate_lifetime_seconds / 20, 2 * 86400)
              or storage_certificate_expiry_time_seconds - time() < clamp_max(storage_certificate_lifetime_seconds / 20, 2 * 86400))
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The certificate in {{ $labels.file }} expires in {{ $value | humanizeDuration }}"
          description: "After that, new connections of a {{ $labels.job }} process fail."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#certificateexpiresnow
      - alert: StorageTokenExpiresSoon
        expr: |
          min(storage_token_expiry_time_seconds - time() < clamp_max(storage_token_lifetime_seconds / 5, 14 * 86400))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The access token of a storage node expires in {{ $value | humanizeDuration }}"
          description: "After that, the node cannot join, for example with a new disk or address."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagetokenexpiressoon
      - alert: ClientTokenExpiresSoon
        # A nightly job presents its token once a day, to any coordinator. Storage nodes report their own.
        expr: |
          min_over_time(min by (subject, role, tenant) (
            coordinator_token_expiry_time_seconds{role!="storage"}
              and coordinator_token_expiry_time_seconds - time() < clamp_max(coordinator_token_lifetime_seconds / 5, 14 * 86400)
          )[26h:5m]) - time()
        labels:
          severity: warning
        annotations:
          summary: "An access token of {{ $labels.subject }} expires in {{ $value | humanizeDuration }}"
          description: "A client has used it in the last 26 hours. Its role is '{{ $labels.role }}', its tenant '{{ $labels.tenant }}'."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#clienttokenexpiressoon
  - name: pairdb-storage
    rules:
      - alert: StorageDown
        # The node's ID is known from the last scrape that succeeded.
        expr: |
          (up{job="storage"} == 0) * on (instance) group_left (node) topk by (instance) (1, last_over_time(storage_node_start_time_seconds[1w]))
            or on (instance) up{job="storage"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Storage node {{ with $labels.node }}{{ . }} at {{ end }}{{ $labels.instance }} does not respond"
          description: "Prometheus could not reach its ops port for a minute."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagedown
      - alert: StorageNotReady
        expr: storage_ready == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: "It is being rebuilt, has not joined, or its disk does not work. GET /health/ready on its ops port gives the reason."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagenotready
      - alert: StorageDiskFrozen
        expr: storage_disk_stalled_seconds > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is frozen"
          description: "A commit does not end. The other replicas take the writes."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagediskfrozen
      - alert: StorageDiskSlow
        expr: storage_disk_slow_commit_seconds > 0 or max by (node) (coordinator_replica_slow_commit_seconds) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ or $labels.node $labels.instance }} is too slow"
          description: "A commit takes {{ $value | humanizeDuration }}. Writes may fail while another node restarts."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagediskslow
      - alert: StorageTablesDamaged
        expr: storage_damaged_tables > 0
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has corrupt tables that are not being healed"
          description: "The other replicas cannot supply these keys, or another migration is in progress."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagetablesdamaged
      - alert: StorageDiskFull
        expr: storage_disk_full == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} rejects writes: its disk is full"
          description: "Less than 1 GiB is free."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagediskfull
      - alert: StorageDiskFilling
        expr: storage_disk_used_ratio > 0.85 or max by (node) (coordinator_replica_disk_used_ratio) > 0.85
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A storage node's disk is {{ $value | humanizePercentage }} full"
          description: "{{ $labels.instance }}{{ $labels.node }}"
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagediskfilling
      - alert: StorageDiskFullInADay
        expr: predict_linear(storage_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day"
          description: "Based on its growth in the last six hours."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagediskfullinaday
      - alert: StorageQueueLong
        expr: sum by (instance) (storage_queued_calls) > 8192
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} calls wait on {{ $labels.instance }}"
          description: "Its disk is too slow for the load."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagequeuelong
      - alert: StorageCompactionBehind
        expr: storage_read_amplification > 25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Compaction falls behind on {{ $labels.instance }}"
          description: "Reads have to search up to {{ $value }} sorted runs, and become slower."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagecompactionbehind
  - name: pairdb-tenants
    rules:
      - alert: TenantSeriesHidden
        expr: coordinator_tenant_series_hidden == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus gets no series of tenants from {{ $labels.instance }}"
          description: "Its token is missing, has ended, or lacks the role monitor. The alerts on tenants and on clients' tokens cannot fire."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#tenantserieshidden
      - alert: TenantQuotaFilling
        expr: max by (tenant) (coordinator_tenant_stored_bytes / coordinator_tenant_stored_bytes_limit) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of its storage quota"
          description: "At the limit, requests fail with QUOTA_EXCEEDED."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#tenantquotafilling
      - alert: TenantAllowanceFilling
        expr: max by (tenant, allowance) (coordinator_tenant_allowance_bytes / coordinator_tenant_allowance_bytes_limit) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of the allowance {{ $labels.allowance }}"
          description: "At the limit, requests fail with QUOTA_EXCEEDED."
          runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#tenantallowancefilling
