# Cases that take hours or days. With the interval of alerts_test.yml they would be slow.
rule_files:
  - alerts.yml
evaluation_interval: 1h
tests:
  - name: ClientTokenExpiresSoon remembers a nightly job until its next run
    interval: 1m
    input_series:
      - series: 'coordinator_token_expiry_time_seconds{instance="c1:9090", job="coordinator", role="admin", subject="backup"}'
        values: '1123200x15'
      - series: 'coordinator_token_lifetime_seconds{instance="c1:9090", job="coordinator", role="admin", subject="backup"}'
        values: '31536000x15'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="ClientTokenExpiresSoon", alertstate="firing"}))
        eval_time: 25h
        exp_samples: [{value: 1}]
      - expr: count(count by (alertname) (ALERTS{alertname="ClientTokenExpiresSoon", alertstate="firing"}))
        eval_time: 27h
        exp_samples: []
  - name: UpgradeUnfinished fires
    interval: 4m
    input_series:
      - series: 'coordinator_cluster_version_target{instance="c1:9090", job="coordinator"}'
        values: '2x1100'
      - series: 'coordinator_cluster_version{instance="c1:9090", job="coordinator"}'
        values: '1x1100'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="UpgradeUnfinished", alertstate="firing"}))
        eval_time: 73h
        exp_samples: [{value: 1}]
  - name: UpgradeUnfinished is quiet
    interval: 4m
    input_series:
      - series: 'coordinator_cluster_version_target{instance="c1:9090", job="coordinator"}'
        values: '2x1100'
      - series: 'coordinator_cluster_version{instance="c1:9090", job="coordinator"}'
        values: '1x1000 2x99'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="UpgradeUnfinished", alertstate="firing"}))
        eval_time: 73h
        exp_samples: []
  - name: ErasureOverdue fires
    interval: 5m
    input_series:
      - series: 'coordinator_erased_before_timestamp_seconds{instance="c1:9090", job="coordinator"}'
        values: '60x384'
      - series: 'coordinator_erasure_deadline_seconds{instance="c1:9090", job="coordinator"}'
        values: '86400x384'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="ErasureOverdue", alertstate="firing"}))
        eval_time: 32h
        exp_samples: [{value: 1}]
  - name: ErasureOverdue is quiet
    interval: 5m
    input_series:
      - series: 'coordinator_erased_before_timestamp_seconds{instance="c1:9090", job="coordinator"}'
        values: '60x200 50000x184'
      - series: 'coordinator_erasure_deadline_seconds{instance="c1:9090", job="coordinator"}'
        values: '86400x384'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="ErasureOverdue", alertstate="firing"}))
        eval_time: 32h
        exp_samples: []
  - name: BackupTooOld fires
    interval: 5m
    input_series:
      - series: 'coordinator_last_backup_timestamp_seconds{instance="c1:9090", job="coordinator"}'
        values: '60x384'
      - series: 'coordinator_last_backup_timestamp_seconds{instance="c2:9090", job="coordinator"}'
        values: '0x384'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="BackupTooOld", alertstate="firing"}))
        eval_time: 32h
        exp_samples: [{value: 1}]
  - name: BackupTooOld is quiet
    interval: 5m
    input_series:
      - series: 'coordinator_last_backup_timestamp_seconds{instance="c1:9090", job="coordinator"}'
        values: '60x300 86400x84'
      - series: 'coordinator_last_backup_timestamp_seconds{instance="c2:9090", job="coordinator"}'
        values: '60x384'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="BackupTooOld", alertstate="firing"}))
        eval_time: 32h
        exp_samples: []
  - name: BackupMissing fires
    interval: 5m
    input_series:
      - series: 'coordinator_last_backup_timestamp_seconds{instance="c1:9090", job="coordinator"}'
        values: '0x384'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="BackupMissing", alertstate="firing"}))
        eval_time: 32h
        exp_samples: [{value: 1}]
  - name: BackupMissing is quiet
    interval: 5m
    input_series:
      - series: 'coordinator_last_backup_timestamp_seconds{instance="c1:9090", job="coordinator"}'
        values: '0x384'
      - series: 'coordinator_last_backup_timestamp_seconds{instance="c2:9090", job="coordinator"}'
        values: '0x200 60000x184'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="BackupMissing", alertstate="firing"}))
        eval_time: 32h
        exp_samples: []
  - name: StorageDiskFullInADay fires
    interval: 1m
    input_series:
      - series: 'storage_disk_free_bytes{instance="s1:9090", job="storage"}'
        values: '100000-100x600'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageDiskFullInADay", alertstate="firing"}))
        eval_time: 8h
        exp_samples: [{value: 1}]
  - name: StorageDiskFullInADay is quiet
    interval: 1m
    input_series:
      - series: 'storage_disk_free_bytes{instance="s1:9090", job="storage"}'
        values: '1000000-1x600'
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertname="StorageDiskFullInADay", alertstate="firing"}))
        eval_time: 8h
        exp_samples: []
