# promtool test rules alerts_test.yml
#
# For each alert a situation in which it fires, and one close to it in which it
# does not.
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - name: CoordinatorDown fires
    interval: 1m
    input_series:
      - series: 'up{instance="c1:9090", job="coordinator"}'
        values: '1 0x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorDown", alertstate="firing"}))
        eval_time: 2m
        exp_samples: [{value: 1}]
  - name: CoordinatorDown is quiet
    interval: 1m
    input_series:
      - series: 'up{instance="c1:9090", job="coordinator"}'
        values: '1x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorDown", alertstate="firing"}))
        eval_time: 2m
        exp_samples: []
  - name: CoordinatorsAbsent fires
    interval: 1m
    input_series:
      - series: 'up{instance="c1:9090", job="coordinator"}'
        values: '1 stale'
      - series: 'up{instance="c2:9090", job="coordinator"}'
        values: '1 stale'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorsAbsent", alertstate="firing"}))
        eval_time: 4m
        exp_samples: [{value: 1}]
  - name: CoordinatorsAbsent is quiet
    interval: 1m
    input_series:
      - series: 'up{instance="c1:9090", job="coordinator"}'
        values: '1 stale'
      - series: 'up{instance="c2:9090", job="coordinator"}'
        values: '1x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorsAbsent", alertstate="firing"}))
        eval_time: 4m
        exp_samples: []
  - name: CoordinatorNotReady fires
    interval: 1m
    input_series:
      - series: 'coordinator_ready{instance="c1:9090", job="coordinator"}'
        values: '1 0x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorNotReady", alertstate="firing"}))
        eval_time: 4m
        exp_samples: [{value: 1}]
  - name: CoordinatorNotReady is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_ready{instance="c1:9090", job="coordinator"}'
        values: '0 1x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorNotReady", alertstate="firing"}))
        eval_time: 4m
        exp_samples: []
  - name: CoordinatorRestarting fires
    interval: 1m
    input_series:
      - series: 'process_start_time_seconds{instance="c1:9090", job="coordinator"}'
        values: '100x4 200x3 300x3 400x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorRestarting", alertstate="firing"}))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: CoordinatorRestarting is quiet
    interval: 1m
    input_series:
      - series: 'process_start_time_seconds{instance="c1:9090", job="coordinator"}'
        values: '100x4 200x40'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorRestarting", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: CoordinatorErrorRateHigh fires
    interval: 1m
    input_series:
      - series: 'coordinator_requests_total{instance="c1:9090", job="coordinator", method="WriteKeyValue", code="OK"}'
        values: '0+970x30'
      - series: 'coordinator_requests_total{instance="c1:9090", job="coordinator", method="WriteKeyValue", code="UNAVAILABLE"}'
        values: '0+30x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorErrorRateHigh", alertstate="firing"}))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: CoordinatorErrorRateHigh is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_requests_total{instance="c1:9090", job="coordinator", method="WriteKeyValue", code="OK"}'
        values: '0+995x30'
      - series: 'coordinator_requests_total{instance="c1:9090", job="coordinator", method="WriteKeyValue", code="UNAVAILABLE"}'
        values: '0+5x30'
      - series: 'coordinator_requests_total{instance="c1:9090", job="coordinator", method="ReadKeyValue", code="NOT_FOUND"}'
        values: '0+500x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorErrorRateHigh", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: CoordinatorLatencyHigh fires
    interval: 1m
    input_series:
      - series: 'coordinator_request_duration_seconds_bucket{instance="c1:9090", job="coordinator", method="WriteKeyValue", le="0.05"}'
        values: '0+50x30'
      - series: 'coordinator_request_duration_seconds_bucket{instance="c1:9090", job="coordinator", method="WriteKeyValue", le="0.1"}'
        values: '0+90x30'
      - series: 'coordinator_request_duration_seconds_bucket{instance="c1:9090", job="coordinator", method="WriteKeyValue", le="0.25"}'
        values: '0+100x30'
      - series: 'coordinator_request_duration_seconds_bucket{instance="c1:9090", job="coordinator", method="WriteKeyValue", le="+Inf"}'
        values: '0+100x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorLatencyHigh", alertstate="firing"}))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: CoordinatorLatencyHigh is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_request_duration_seconds_bucket{instance="c1:9090", job="coordinator", method="WriteKeyValue", le="0.05"}'
        values: '0+96x30'
      - series: 'coordinator_request_duration_seconds_bucket{instance="c1:9090", job="coordinator", method="WriteKeyValue", le="0.1"}'
        values: '0+99x30'
      - series: 'coordinator_request_duration_seconds_bucket{instance="c1:9090", job="coordinator", method="WriteKeyValue", le="0.25"}'
        values: '0+100x30'
      - series: 'coordinator_request_duration_seconds_bucket{instance="c1:9090", job="coordinator", method="WriteKeyValue", le="+Inf"}'
        values: '0+100x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorLatencyHigh", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: CoordinatorQuorumFailures fires
    interval: 1m
    input_series:
      - series: 'coordinator_quorum_failures_total{instance="c1:9090", job="coordinator", operation="write"}'
        values: '0+2x30'
      - series: 'coordinator_requests_total{instance="c1:9090", job="coordinator", method="WriteKeyValue", code="OK"}'
        values: '0+998x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorQuorumFailures", alertstate="firing"}))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: CoordinatorQuorumFailures is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_quorum_failures_total{instance="c1:9090", job="coordinator", operation="write"}'
        values: '0x30'
      - series: 'coordinator_requests_total{instance="c1:9090", job="coordinator", method="WriteKeyValue", code="OK"}'
        values: '0+998x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorQuorumFailures", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: CoordinatorProcessorBusy fires
    interval: 1m
    input_series:
      - series: 'process_cpu_seconds_total{instance="c1:9090", job="coordinator"}'
        values: '0+108x30'
      - series: 'go_available_processors{instance="c1:9090", job="coordinator"}'
        values: '2x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorProcessorBusy", alertstate="firing"}))
        eval_time: 20m
        exp_samples: [{value: 1}]
  - name: CoordinatorProcessorBusy is quiet
    interval: 1m
    input_series:
      - series: 'process_cpu_seconds_total{instance="c1:9090", job="coordinator"}'
        values: '0+90x30'
      - series: 'go_available_processors{instance="c1:9090", job="coordinator"}'
        values: '2x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorProcessorBusy", alertstate="firing"}))
        eval_time: 20m
        exp_samples: []
  - name: CoordinatorCacheHitRateLow fires
    interval: 1m
    input_series:
      - series: 'coordinator_cache_hits_total{instance="c1:9090", job="coordinator", cache="tenant"}'
        values: '0+700x40'
      - series: 'coordinator_cache_misses_total{instance="c1:9090", job="coordinator", cache="tenant"}'
        values: '0+300x40'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorCacheHitRateLow", alertstate="firing"}))
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: CoordinatorCacheHitRateLow is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_cache_hits_total{instance="c1:9090", job="coordinator", cache="tenant"}'
        values: '0+7x40'
      - series: 'coordinator_cache_misses_total{instance="c1:9090", job="coordinator", cache="tenant"}'
        values: '0+3x40'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorCacheHitRateLow", alertstate="firing"}))
        eval_time: 30m
        exp_samples: []
  - name: CoordinatorConnectionsRejected fires
    interval: 1m
    input_series:
      - series: 'coordinator_connections_rejected_total{instance="c1:9090", job="coordinator"}'
        values: '0x9 5x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorConnectionsRejected", alertstate="firing"}))
        eval_time: 12m
        exp_samples: [{value: 1}]
  - name: CoordinatorConnectionsRejected is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_connections_rejected_total{instance="c1:9090", job="coordinator"}'
        values: '5x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorConnectionsRejected", alertstate="firing"}))
        eval_time: 12m
        exp_samples: []
  - name: CoordinatorLargeCollection fires
    interval: 1m
    input_series:
      - series: 'coordinator_large_collection_members{instance="c1:9090", job="coordinator", tenant="shop", database="0"}'
        values: '4096x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorLargeCollection", alertstate="firing"}))
        eval_time: 12m
        exp_samples: [{value: 1}]
  - name: CoordinatorLargeCollection is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_large_collection_members{instance="c1:9090", job="coordinator", tenant="shop", database="0"}'
        values: '5000x9 stale'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorLargeCollection", alertstate="firing"}))
        eval_time: 12m
        exp_samples: []
  - name: CoordinatorRejectsLoad fires
    interval: 1m
    input_series:
      - series: 'coordinator_requests_total{instance="c1:9090", job="coordinator", method="WriteKeyValue", code="OK"}'
        values: '0+90x30'
      - series: 'coordinator_requests_total{instance="c1:9090", job="coordinator", method="WriteKeyValue", code="RESOURCE_EXHAUSTED"}'
        values: '0+10x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorRejectsLoad", alertstate="firing"}))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: CoordinatorRejectsLoad is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_requests_total{instance="c1:9090", job="coordinator", method="WriteKeyValue", code="OK"}'
        values: '0+99x30'
      - series: 'coordinator_requests_total{instance="c1:9090", job="coordinator", method="WriteKeyValue", code="RESOURCE_EXHAUSTED"}'
        values: '0+1x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorRejectsLoad", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: CoordinatorBackgroundErrors fires
    interval: 1m
    input_series:
      - series: 'coordinator_background_errors_total{instance="c1:9090", job="coordinator", work="store hints"}'
        values: '0+5x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorBackgroundErrors", alertstate="firing"}))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: CoordinatorBackgroundErrors is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_background_errors_total{instance="c1:9090", job="coordinator", work="store hints"}'
        values: '0x10 1x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorBackgroundErrors", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: TenantFailing fires
    interval: 1m
    input_series:
      - series: 'coordinator_tenant_failures_total{instance="c1:9090", job="coordinator", tenant="shop"}'
        values: '0+10x30'
      - series: 'coordinator_tenant_requests_total{instance="c1:9090", job="coordinator", tenant="shop", operation="read"}'
        values: '0+100x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="TenantFailing", alertstate="firing"}))
        eval_time: 20m
        exp_samples: [{value: 1}]
  - name: TenantFailing is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_tenant_failures_total{instance="c1:9090", job="coordinator", tenant="shop"}'
        values: '0+1x30'
      - series: 'coordinator_tenant_requests_total{instance="c1:9090", job="coordinator", tenant="shop", operation="read"}'
        values: '0+100x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="TenantFailing", alertstate="firing"}))
        eval_time: 20m
        exp_samples: []
  - name: CoordinatorFailing fires
    interval: 1m
    input_series:
      - series: 'coordinator_verdict{instance="c1:9090", job="coordinator"}'
        values: '0 2x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorFailing", alertstate="firing"}))
        eval_time: 3m
        exp_samples: [{value: 1}]
  - name: CoordinatorFailing is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_verdict{instance="c1:9090", job="coordinator"}'
        values: '1x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorFailing", alertstate="firing"}))
        eval_time: 3m
        exp_samples: []
  - name: CoordinatorDegraded fires
    interval: 1m
    input_series:
      - series: 'coordinator_verdict{instance="c1:9090", job="coordinator"}'
        values: '0 1x370'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorDegraded", alertstate="firing"}))
        eval_time: 365m
        exp_samples: [{value: 1}]
  - name: CoordinatorDegraded is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_verdict{instance="c1:9090", job="coordinator"}'
        values: '1x300 0x70'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CoordinatorDegraded", alertstate="firing"}))
        eval_time: 365m
        exp_samples: []
  - name: DependencyDown fires
    interval: 1m
    input_series:
      - series: 'coordinator_dependency_up{instance="c1:9090", job="coordinator", dependency="metadata"}'
        values: '1 0x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="DependencyDown", alertstate="firing"}))
        eval_time: 3m
        exp_samples: [{value: 1}]
  - name: DependencyDown is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_dependency_up{instance="c1:9090", job="coordinator", dependency="metadata"}'
        values: '1x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="DependencyDown", alertstate="firing"}))
        eval_time: 3m
        exp_samples: []
  - name: IdempotencyRecordsLost fires
    interval: 1m
    input_series:
      - series: 'coordinator_idempotency_losses_total{instance="c1:9090", job="coordinator"}'
        values: '0x65 1x5'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="IdempotencyRecordsLost", alertstate="firing"}))
        eval_time: 68m
        exp_samples: [{value: 1}]
  - name: IdempotencyRecordsLost fires after a loss before the first scrape
    interval: 1m
    input_series:
      - series: 'coordinator_idempotency_losses_total{instance="c1:9090", job="coordinator"}'
        values: '1x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="IdempotencyRecordsLost", alertstate="firing"}))
        eval_time: 3m
        exp_samples: [{value: 1}]
  - name: IdempotencyRecordsLost is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_idempotency_losses_total{instance="c1:9090", job="coordinator"}'
        values: '1x70'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="IdempotencyRecordsLost", alertstate="firing"}))
        eval_time: 68m
        exp_samples: []
  - name: DependencySlow fires
    interval: 1m
    input_series:
      - series: 'coordinator_dependency_latency_seconds{instance="c1:9090", job="coordinator", dependency="metadata"}'
        values: '0.5x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="DependencySlow", alertstate="firing"}))
        eval_time: 7m
        exp_samples: [{value: 1}]
  - name: DependencySlow is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_dependency_latency_seconds{instance="c1:9090", job="coordinator", dependency="metadata"}'
        values: '0.01x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="DependencySlow", alertstate="firing"}))
        eval_time: 7m
        exp_samples: []
  - name: MetadataPoolExhausted fires
    interval: 1m
    input_series:
      - series: 'coordinator_metadata_pool_acquired{instance="c1:9090", job="coordinator"}'
        values: '50x10'
      - series: 'coordinator_metadata_pool_max{instance="c1:9090", job="coordinator"}'
        values: '50x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="MetadataPoolExhausted", alertstate="firing"}))
        eval_time: 7m
        exp_samples: [{value: 1}]
  - name: MetadataPoolExhausted is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_metadata_pool_acquired{instance="c1:9090", job="coordinator"}'
        values: '20x10'
      - series: 'coordinator_metadata_pool_max{instance="c1:9090", job="coordinator"}'
        values: '50x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="MetadataPoolExhausted", alertstate="firing"}))
        eval_time: 7m
        exp_samples: []
  - name: StorageNodeUnavailable fires
    interval: 1m
    input_series:
      - series: 'coordinator_replica_up{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '1 0x10'
      - series: 'coordinator_replica_up{instance="c2:9090", job="coordinator", node="storage-1"}'
        values: '1 0x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageNodeUnavailable", alertstate="firing"}))
        eval_time: 3m
        exp_samples: [{value: 1}]
  - name: StorageNodeUnavailable is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_replica_up{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '1 0x10'
      - series: 'coordinator_replica_up{instance="c2:9090", job="coordinator", node="storage-1"}'
        values: '1x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageNodeUnavailable", alertstate="firing"}))
        eval_time: 3m
        exp_samples: []
  - name: StorageNodePartlyUnavailable fires
    interval: 1m
    input_series:
      - series: 'coordinator_replica_up{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '1 0x10'
      - series: 'coordinator_replica_up{instance="c2:9090", job="coordinator", node="storage-1"}'
        values: '1x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageNodePartlyUnavailable", alertstate="firing"}))
        eval_time: 8m
        exp_samples: [{value: 1}]
  - name: StorageNodePartlyUnavailable is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_replica_up{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '1 0x10'
      - series: 'coordinator_replica_up{instance="c2:9090", job="coordinator", node="storage-1"}'
        values: '1 0x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageNodePartlyUnavailable", alertstate="firing"}))
        eval_time: 8m
        exp_samples: []
  - name: ClocksDisagree fires
    interval: 1m
    input_series:
      - series: 'coordinator_replica_clock_offset_seconds{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '0.01x10'
      - series: 'coordinator_replica_clock_offset_seconds{instance="c1:9090", job="coordinator", node="storage-2"}'
        values: '-7200x10'
      - series: 'coordinator_clock_correction_seconds{instance="c2:9090", job="coordinator"}'
        values: '-7200x10'
    promql_expr_test:
      - expr: count(ALERTS{alertname="ClocksDisagree", alertstate="firing"})
        eval_time: 8m
        exp_samples: [{value: 2}]
  - name: ClocksDisagree is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_replica_clock_offset_seconds{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '-0.2x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="ClocksDisagree", alertstate="firing"}))
        eval_time: 8m
        exp_samples: []
  - name: ReplicaErrorsHigh fires
    interval: 1m
    input_series:
      - series: 'coordinator_replica_errors_total{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '0+5x30'
      - series: 'coordinator_replica_call_duration_seconds_count{instance="c1:9090", job="coordinator", node="storage-1", kind="apply"}'
        values: '0+100x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="ReplicaErrorsHigh", alertstate="firing"}))
        eval_time: 20m
        exp_samples: [{value: 1}]
  - name: ReplicaErrorsHigh is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_replica_errors_total{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '0x30'
      - series: 'coordinator_replica_call_duration_seconds_count{instance="c1:9090", job="coordinator", node="storage-1", kind="apply"}'
        values: '0+100x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="ReplicaErrorsHigh", alertstate="firing"}))
        eval_time: 20m
        exp_samples: []
  - name: ReplicaSlow fires
    interval: 1m
    input_series:
      - series: 'coordinator_replica_call_duration_seconds_bucket{instance="c1:9090", job="coordinator", node="storage-1", kind="read", le="0.05"}'
        values: '0+50x30'
      - series: 'coordinator_replica_call_duration_seconds_bucket{instance="c1:9090", job="coordinator", node="storage-1", kind="read", le="0.1"}'
        values: '0+90x30'
      - series: 'coordinator_replica_call_duration_seconds_bucket{instance="c1:9090", job="coordinator", node="storage-1", kind="read", le="0.25"}'
        values: '0+100x30'
      - series: 'coordinator_replica_call_duration_seconds_bucket{instance="c1:9090", job="coordinator", node="storage-1", kind="read", le="+Inf"}'
        values: '0+100x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="ReplicaSlow", alertstate="firing"}))
        eval_time: 20m
        exp_samples: [{value: 1}]
  - name: ReplicaSlow is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_replica_call_duration_seconds_bucket{instance="c1:9090", job="coordinator", node="storage-1", kind="apply", le="0.05"}'
        values: '0+50x30'
      - series: 'coordinator_replica_call_duration_seconds_bucket{instance="c1:9090", job="coordinator", node="storage-1", kind="apply", le="0.1"}'
        values: '0+90x30'
      - series: 'coordinator_replica_call_duration_seconds_bucket{instance="c1:9090", job="coordinator", node="storage-1", kind="apply", le="0.25"}'
        values: '0+100x30'
      - series: 'coordinator_replica_call_duration_seconds_bucket{instance="c1:9090", job="coordinator", node="storage-1", kind="apply", le="+Inf"}'
        values: '0+100x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="ReplicaSlow", alertstate="firing"}))
        eval_time: 20m
        exp_samples: []
  - name: HintsPending fires
    interval: 1m
    input_series:
      - series: 'coordinator_hints_oldest_seconds{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '700+60x30'
      - series: 'coordinator_replica_up{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '1x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="HintsPending", alertstate="firing"}))
        eval_time: 16m
        exp_samples: [{value: 1}]
  - name: HintsPending is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_hints_oldest_seconds{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '700+60x30'
      - series: 'coordinator_replica_up{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '0x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="HintsPending", alertstate="firing"}))
        eval_time: 16m
        exp_samples: []
  - name: HintsAboutToExpire fires
    interval: 1m
    input_series:
      - series: 'coordinator_hints_oldest_seconds{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '65000+60x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="HintsAboutToExpire", alertstate="firing"}))
        eval_time: 10m
        exp_samples: [{value: 1}]
  - name: HintsAboutToExpire is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_hints_oldest_seconds{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '3600x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="HintsAboutToExpire", alertstate="firing"}))
        eval_time: 10m
        exp_samples: []
  - name: HintsGivenUp fires
    interval: 1m
    input_series:
      - series: 'coordinator_hints_given_up_total{instance="c1:9090", job="coordinator"}'
        values: '0x9 50x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="HintsGivenUp", alertstate="firing"}))
        eval_time: 12m
        exp_samples: [{value: 1}]
  - name: HintsGivenUp is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_hints_given_up_total{instance="c1:9090", job="coordinator"}'
        values: '50x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="HintsGivenUp", alertstate="firing"}))
        eval_time: 12m
        exp_samples: []
  - name: RangesDirty fires
    interval: 1m
    input_series:
      - series: 'coordinator_dirty_ranges{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '12x50'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="RangesDirty", alertstate="firing"}))
        eval_time: 40m
        exp_samples: [{value: 1}]
  - name: RangesDirty is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_dirty_ranges{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '12x20 0x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="RangesDirty", alertstate="firing"}))
        eval_time: 40m
        exp_samples: []
  - name: ConflictsHigh fires
    interval: 1m
    input_series:
      - series: 'coordinator_conflicts_detected_total{instance="c1:9090", job="coordinator"}'
        values: '0+10x40'
      - series: 'coordinator_requests_total{instance="c1:9090", job="coordinator", method="WriteKeyValue", code="OK"}'
        values: '0+100x40'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="ConflictsHigh", alertstate="firing"}))
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: ConflictsHigh is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_conflicts_detected_total{instance="c1:9090", job="coordinator"}'
        values: '0+1x40'
      - series: 'coordinator_requests_total{instance="c1:9090", job="coordinator", method="WriteKeyValue", code="OK"}'
        values: '0+100x40'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="ConflictsHigh", alertstate="firing"}))
        eval_time: 30m
        exp_samples: []
  - name: RingDiffers fires
    interval: 1m
    input_series:
      - series: 'coordinator_ring_epoch{instance="c1:9090", job="coordinator"}'
        values: '3x20'
      - series: 'coordinator_ring_epoch{instance="c2:9090", job="coordinator"}'
        values: '2x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="RingDiffers", alertstate="firing"}))
        eval_time: 9m
        exp_samples: [{value: 1}]
  - name: RingDiffers is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_ring_epoch{instance="c1:9090", job="coordinator"}'
        values: '2x2 3x20'
      - series: 'coordinator_ring_epoch{instance="c2:9090", job="coordinator"}'
        values: '2x3 3x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="RingDiffers", alertstate="firing"}))
        eval_time: 9m
        exp_samples: []
  - name: MetadataWentBack fires
    interval: 1m
    input_series:
      - series: 'coordinator_metadata_restorations_total{instance="c1:9090", job="coordinator"}'
        values: '1x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="MetadataWentBack", alertstate="firing"}))
        eval_time: 2m
        exp_samples: [{value: 1}]
  - name: MetadataWentBack is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_metadata_restorations_total{instance="c1:9090", job="coordinator"}'
        values: '1x70'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="MetadataWentBack", alertstate="firing"}))
        eval_time: 65m
        exp_samples: []
  - name: MetadataDiverged fires
    interval: 1m
    input_series:
      - series: 'coordinator_metadata_diverged{instance="c1:9090", job="coordinator"}'
        values: '0 1x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="MetadataDiverged", alertstate="firing"}))
        eval_time: 4m
        exp_samples: [{value: 1}]
  - name: MetadataDiverged is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_metadata_diverged{instance="c1:9090", job="coordinator"}'
        values: '1 0x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="MetadataDiverged", alertstate="firing"}))
        eval_time: 4m
        exp_samples: []
  - name: MigrationStuck fires
    interval: 1m
    input_series:
      - series: 'coordinator_migration_keys_moved{instance="c1:9090", job="coordinator", migration="m1", type="node_addition"}'
        values: '0+100x10 1000x60'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="MigrationStuck", alertstate="firing"}))
        eval_time: 45m
        exp_samples: [{value: 1}]
  - name: MigrationStuck is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_migration_keys_moved{instance="c1:9090", job="coordinator", migration="m1", type="node_addition"}'
        values: '0+100x60'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="MigrationStuck", alertstate="firing"}))
        eval_time: 45m
        exp_samples: []
  - name: IdentityProviderKeysMissing fires
    interval: 1m
    input_series:
      - series: 'coordinator_jwks_missing{instance="c1:9090", job="coordinator"}'
        values: '1x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="IdentityProviderKeysMissing", alertstate="firing"}))
        eval_time: 5m
        exp_samples: [{value: 1}]
  - name: IdentityProviderKeysMissing is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_jwks_missing{instance="c1:9090", job="coordinator"}'
        values: '1 1 0x28'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="IdentityProviderKeysMissing", alertstate="firing"}))
        eval_time: 1m
        exp_samples: []
  - name: IdentityProviderUnreachable fires
    interval: 1m
    input_series:
      - series: 'coordinator_jwks_failures{instance="c1:9090", job="coordinator"}'
        values: '1x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="IdentityProviderUnreachable", alertstate="firing"}))
        eval_time: 20m
        exp_samples: [{value: 1}]
  - name: IdentityProviderUnreachable is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_jwks_failures{instance="c1:9090", job="coordinator"}'
        values: '1+2x10 0x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="IdentityProviderUnreachable", alertstate="firing"}))
        eval_time: 10m
        exp_samples: []
  - name: CertificateExpiresSoon fires
    interval: 1m
    input_series:
      - series: 'coordinator_certificate_expiry_time_seconds{instance="c1:9090", job="coordinator", file="ca.pem"}'
        values: '1123200x30'
      - series: 'coordinator_certificate_lifetime_seconds{instance="c1:9090", job="coordinator", file="ca.pem"}'
        values: '31536000x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CertificateExpiresSoon", alertstate="firing"}))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: CertificateExpiresSoon is quiet
    interval: 1m
    input_series:
      - series: 'storage_certificate_expiry_time_seconds{instance="s1:9090", job="storage", file="ca.pem"}'
        values: '1296000x30'
      - series: 'storage_certificate_lifetime_seconds{instance="s1:9090", job="storage", file="ca.pem"}'
        values: '31536000x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CertificateExpiresSoon", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: CertificateExpiresSoon waits for the renewal of a short-lived certificate
    interval: 1m
    input_series:
      - series: 'coordinator_certificate_expiry_time_seconds{instance="c1:9090", job="coordinator", file="ca.pem"}'
        values: '28800x30'
      - series: 'coordinator_certificate_lifetime_seconds{instance="c1:9090", job="coordinator", file="ca.pem"}'
        values: '86400x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CertificateExpiresSoon", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: CertificateExpiresNow fires
    interval: 1m
    input_series:
      - series: 'storage_certificate_expiry_time_seconds{instance="s1:9090", job="storage", file="ca.pem"}'
        values: '86400x30'
      - series: 'storage_certificate_lifetime_seconds{instance="s1:9090", job="storage", file="ca.pem"}'
        values: '31536000x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CertificateExpiresNow", alertstate="firing"}))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: CertificateExpiresNow is quiet
    interval: 1m
    input_series:
      - series: 'storage_certificate_expiry_time_seconds{instance="s1:9090", job="storage", file="ca.pem"}'
        values: '259200x30'
      - series: 'storage_certificate_lifetime_seconds{instance="s1:9090", job="storage", file="ca.pem"}'
        values: '31536000x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="CertificateExpiresNow", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: StorageTokenExpiresSoon fires
    interval: 1m
    input_series:
      - series: 'storage_token_expiry_time_seconds{instance="s1:9090", job="storage"}'
        values: '1123200x30'
      - series: 'storage_token_lifetime_seconds{instance="s1:9090", job="storage"}'
        values: '31536000x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageTokenExpiresSoon", alertstate="firing"}))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: StorageTokenExpiresSoon is quiet
    interval: 1m
    input_series:
      - series: 'storage_token_expiry_time_seconds{instance="s1:9090", job="storage"}'
        values: '1296000x30'
      - series: 'storage_token_lifetime_seconds{instance="s1:9090", job="storage"}'
        values: '31536000x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageTokenExpiresSoon", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: ClientTokenExpiresSoon fires
    interval: 1m
    input_series:
      - series: 'coordinator_token_expiry_time_seconds{instance="c1:9090", job="coordinator", role="admin", subject="backup"}'
        values: '1123200x15'
      - series: 'coordinator_token_lifetime_seconds{instance="c1:9090", job="coordinator", role="admin", subject="backup"}'
        values: '31536000x15'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="ClientTokenExpiresSoon", alertstate="firing"}))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: ClientTokenExpiresSoon is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_token_expiry_time_seconds{instance="c1:9090", job="coordinator", role="admin", subject="backup"}'
        values: '1296000x15'
      - series: 'coordinator_token_lifetime_seconds{instance="c1:9090", job="coordinator", role="admin", subject="backup"}'
        values: '31536000x15'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="ClientTokenExpiresSoon", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: StorageDown fires
    interval: 1m
    input_series:
      - series: 'up{instance="s1:9090", job="storage"}'
        values: '1 0x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageDown", alertstate="firing"}))
        eval_time: 2m
        exp_samples: [{value: 1}]
  - name: StorageDown names the node
    interval: 1m
    input_series:
      - series: 'up{instance="s1:9090", job="storage"}'
        values: '1 0x10'
      - series: 'storage_node_start_time_seconds{instance="s1:9090", job="storage", node="storage-0"}' # it had the address before
        values: '100 stale'
      - series: 'storage_node_start_time_seconds{instance="s1:9090", job="storage", node="storage-1"}'
        values: '_ 200 stale'
      - series: 'up{instance="s2:9090", job="storage"}' # it has never responded
        values: '0x10'
      - series: 'up{instance="s3:9090", job="storage"}'
        values: '1x10'
    alert_rule_test:
      - alertname: StorageDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: storage, instance: "s1:9090", node: storage-1}
            exp_annotations:
              summary: "Storage node storage-1 at s1:9090 does not respond"
              description: "Prometheus could not reach its ops port for a minute."
              runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagedown
          - exp_labels: {severity: critical, job: storage, instance: "s2:9090"}
            exp_annotations:
              summary: "Storage node s2:9090 does not respond"
              description: "Prometheus could not reach its ops port for a minute."
              runbook_url: https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#storagedown
  - name: StorageDown is quiet
    interval: 1m
    input_series:
      - series: 'up{instance="s1:9090", job="storage"}'
        values: '1x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageDown", alertstate="firing"}))
        eval_time: 2m
        exp_samples: []
  - name: StorageNotReady fires
    interval: 1m
    input_series:
      - series: 'storage_ready{instance="s1:9090", job="storage"}'
        values: '1 0x30'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageNotReady", alertstate="firing"}))
        eval_time: 20m
        exp_samples: [{value: 1}]
  - name: StorageNotReady is quiet
    interval: 1m
    input_series:
      - series: 'storage_ready{instance="s1:9090", job="storage"}'
        values: '1 0x5 1x25'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageNotReady", alertstate="firing"}))
        eval_time: 20m
        exp_samples: []
  - name: StorageDiskFrozen fires
    interval: 1m
    input_series:
      - series: 'storage_disk_stalled_seconds{instance="s1:9090", job="storage"}'
        values: '0 30+60x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageDiskFrozen", alertstate="firing"}))
        eval_time: 3m
        exp_samples: [{value: 1}]
  - name: StorageDiskFrozen is quiet
    interval: 1m
    input_series:
      - series: 'storage_disk_stalled_seconds{instance="s1:9090", job="storage"}'
        values: '0x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageDiskFrozen", alertstate="firing"}))
        eval_time: 3m
        exp_samples: []
  - name: StorageDiskSlow fires
    interval: 1m
    input_series:
      - series: 'storage_disk_slow_commit_seconds{instance="s1:9090", job="storage"}'
        values: '0 3x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageDiskSlow", alertstate="firing"}))
        eval_time: 4m
        exp_samples: [{value: 1}]
  - name: StorageDiskSlow fires for a node without an ops port
    interval: 1m
    input_series:
      - series: 'coordinator_replica_slow_commit_seconds{instance="c1:9090", job="coordinator", node="n1"}'
        values: '0 3x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageDiskSlow", alertstate="firing"}))
        eval_time: 4m
        exp_samples: [{value: 1}]
  - name: StorageDiskSlow is quiet
    interval: 1m
    input_series:
      - series: 'storage_disk_slow_commit_seconds{instance="s1:9090", job="storage"}'
        values: '0 3 0 3 0x6'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageDiskSlow", alertstate="firing"}))
        eval_time: 3m
        exp_samples: []
  - name: StorageTablesDamaged fires
    interval: 1m
    input_series:
      - series: 'storage_damaged_tables{instance="s1:9090", job="storage"}'
        values: '0 1x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageTablesDamaged", alertstate="firing"}))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: StorageTablesDamaged is quiet
    interval: 1m
    input_series:
      - series: 'storage_damaged_tables{instance="s1:9090", job="storage"}'
        values: '0 1x2 0x18'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageTablesDamaged", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: StorageDiskFull fires
    interval: 1m
    input_series:
      - series: 'storage_disk_full{instance="s1:9090", job="storage"}'
        values: '0 1x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageDiskFull", alertstate="firing"}))
        eval_time: 3m
        exp_samples: [{value: 1}]
  - name: StorageDiskFull is quiet
    interval: 1m
    input_series:
      - series: 'storage_disk_full{instance="s1:9090", job="storage"}'
        values: '0x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageDiskFull", alertstate="firing"}))
        eval_time: 3m
        exp_samples: []
  - name: StorageDiskFilling fires
    interval: 1m
    input_series:
      - series: 'storage_disk_used_ratio{instance="s1:9090", job="storage"}'
        values: '0.9x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageDiskFilling", alertstate="firing"}))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: StorageDiskFilling is quiet
    interval: 1m
    input_series:
      - series: 'storage_disk_used_ratio{instance="s1:9090", job="storage"}'
        values: '0.5x20'
      - series: 'coordinator_replica_disk_used_ratio{instance="c1:9090", job="coordinator", node="storage-1"}'
        values: '0.5x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageDiskFilling", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: StorageQueueLong fires
    interval: 1m
    input_series:
      - series: 'storage_queued_calls{instance="s1:9090", job="storage", kind="apply"}'
        values: '9000x10'
      - series: 'storage_queued_calls{instance="s1:9090", job="storage", kind="read"}'
        values: '10x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageQueueLong", alertstate="firing"}))
        eval_time: 4m
        exp_samples: [{value: 1}]
  - name: StorageQueueLong is quiet
    interval: 1m
    input_series:
      - series: 'storage_queued_calls{instance="s1:9090", job="storage", kind="apply"}'
        values: '100x10'
      - series: 'storage_queued_calls{instance="s1:9090", job="storage", kind="read"}'
        values: '10x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageQueueLong", alertstate="firing"}))
        eval_time: 4m
        exp_samples: []
  - name: StorageCompactionBehind fires
    interval: 1m
    input_series:
      - series: 'storage_read_amplification{instance="s1:9090", job="storage"}'
        values: '30x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageCompactionBehind", alertstate="firing"}))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: StorageCompactionBehind is quiet
    interval: 1m
    input_series:
      - series: 'storage_read_amplification{instance="s1:9090", job="storage"}'
        values: '12x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageCompactionBehind", alertstate="firing"}))
        eval_time: 15m
        exp_samples: []
  - name: TenantQuotaFilling fires
    interval: 1m
    input_series:
      - series: 'coordinator_tenant_stored_bytes{instance="c1:9090", tenant="shop"}'
        values: '90x10'
      - series: 'coordinator_tenant_stored_bytes_limit{instance="c1:9090", tenant="shop"}'
        values: '100x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="TenantQuotaFilling", alertstate="firing"}))
        eval_time: 7m
        exp_samples: [{value: 1}]
  - name: TenantQuotaFilling is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_tenant_stored_bytes{instance="c1:9090", tenant="shop"}'
        values: '70x10'
      - series: 'coordinator_tenant_stored_bytes_limit{instance="c1:9090", tenant="shop"}'
        values: '100x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="TenantQuotaFilling", alertstate="firing"}))
        eval_time: 7m
        exp_samples: []
  - name: TenantSeriesHidden fires
    interval: 1m
    input_series:
      - series: 'coordinator_tenant_series_hidden{instance="c1:9090", job="coordinator"}'
        values: '1x12'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="TenantSeriesHidden", alertstate="firing"}))
        eval_time: 11m
        exp_samples: [{value: 1}]
  - name: TenantSeriesHidden is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_tenant_series_hidden{instance="c1:9090", job="coordinator"}'
        values: '1x5 0x6'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="TenantSeriesHidden", alertstate="firing"}))
        eval_time: 11m
        exp_samples: []
  - name: TenantAllowanceFilling fires
    interval: 1m
    input_series:
      - series: 'coordinator_tenant_allowance_bytes{instance="c1:9090", tenant="shop", allowance="records"}'
        values: '90x10'
      - series: 'coordinator_tenant_allowance_bytes_limit{instance="c1:9090", tenant="shop", allowance="records"}'
        values: '100x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="TenantAllowanceFilling", alertstate="firing"}))
        eval_time: 7m
        exp_samples: [{value: 1}]
  - name: TenantAllowanceFilling is quiet
    interval: 1m
    input_series:
      - series: 'coordinator_tenant_allowance_bytes{instance="c1:9090", tenant="shop", allowance="records"}'
        values: '70x10'
      - series: 'coordinator_tenant_allowance_bytes_limit{instance="c1:9090", tenant="shop", allowance="records"}'
        values: '100x10'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="TenantAllowanceFilling", alertstate="firing"}))
        eval_time: 7m
        exp_samples: []
  - name: BackupTooOld fires when a continuous backup has stopped
    interval: 1m
    input_series:
      - series: 'coordinator_last_backup_timestamp_seconds{instance="c1:9090", job="coordinator"}'
        values: '60x20'
      - series: 'coordinator_backup_interval_seconds{instance="c1:9090", job="coordinator"}'
        values: '60x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="BackupTooOld", alertstate="firing"}))
        eval_time: 20m
        exp_samples: [{value: 1}]
  - name: BackupTooOld fires when each backup takes four intervals
    interval: 1m
    input_series:
      - series: 'coordinator_last_backup_timestamp_seconds{instance="c1:9090", job="coordinator"}'
        values: '1x7 240x3 480x3 720x3 960'
      - series: 'coordinator_backup_interval_seconds{instance="c1:9090", job="coordinator"}'
        values: '60x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="BackupTooOld", alertstate="firing"}))
        eval_time: 20m
        exp_samples: [{value: 1}]
  - name: BackupTooOld is quiet while the job keeps up
    interval: 1m
    input_series:
      - series: 'coordinator_last_backup_timestamp_seconds{instance="c1:9090", job="coordinator"}'
        values: '1 1+60x19'
      - series: 'coordinator_backup_interval_seconds{instance="c1:9090", job="coordinator"}'
        values: '60x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="BackupTooOld", alertstate="firing"}))
        eval_time: 20m
        exp_samples: []
  - name: BackupTooOld is quiet within a longer interval
    interval: 1m
    input_series:
      - series: 'coordinator_last_backup_timestamp_seconds{instance="c1:9090", job="coordinator"}'
        values: '60x20'
      - series: 'coordinator_backup_interval_seconds{instance="c1:9090", job="coordinator"}'
        values: '3600x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="BackupTooOld", alertstate="firing"}))
        eval_time: 20m
        exp_samples: []
  - name: BackupTooOld is quiet after a single backup
    interval: 1m
    input_series:
      - series: 'coordinator_last_backup_timestamp_seconds{instance="c1:9090", job="coordinator"}'
        values: '60x20'
      - series: 'coordinator_backup_interval_seconds{instance="c1:9090", job="coordinator"}'
        values: '0x20'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="BackupTooOld", alertstate="firing"}))
        eval_time: 20m
        exp_samples: []
