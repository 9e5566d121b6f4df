# promtool test rules: one cluster that works, and one in which everything is wrong.
rule_files: [../aiondb-ha.rules.yml]
evaluation_interval: 5m
tests:
  - interval: 1m
    input_series:
      - {series: 'aiondb_ha_primary{job="good", instance="a"}', values: 1x100}
      - {series: 'aiondb_ha_primary{job="good", instance="b"}', values: 0x100}
      - {series: 'aiondb_ha_voters{job="good", instance="a"}', values: 3x100}
      - {series: 'aiondb_ha_voters_reachable{job="good", instance="a"}', values: 3x100}
      - {series: 'aiondb_ha_node_alive{job="good", instance="a", node="2"}', values: 1x100}
      - {series: 'aiondb_ha_node_lag_lsns{job="good", instance="a", node="2"}', values: 5 0 9 0 4 0 8 0 5 0 9 0 5 0 9}
      - {series: 'aiondb_ha_failovers_total{job="good", instance="a", cause="silence"}', values: 0 1x100}
      - {series: 'aiondb_ha_build_info{job="good", instance="a", version="1"}', values: 1x100}
      - {series: 'aiondb_ha_build_info{job="good", instance="b", version="1"}', values: 1x100}
      - {series: 'aiondb_ha_primary{job="bad", instance="c"}', values: 0x100}
      - {series: 'aiondb_ha_voters{job="bad", instance="c"}', values: 5x100}
      - {series: 'aiondb_ha_voters_reachable{job="bad", instance="c"}', values: 3x100}
      - {series: 'aiondb_ha_node_alive{job="bad", instance="c", node="2"}', values: 0x100}
      - {series: 'aiondb_ha_node_lag_lsns{job="bad", instance="c", node="2"}', values: 1+10x100}
      - {series: 'aiondb_ha_failovers_total{job="bad", instance="c", cause="silence"}', values: 0+1x100}
      - {series: 'aiondb_ha_build_info{job="bad", instance="c", version="1"}', values: 1x100}
      - {series: 'aiondb_ha_build_info{job="bad", instance="d", version="2"}', values: 1x100}
      - {series: 'aiondb_ha_database_serving{job="good", instance="a"}', values: 1x100}
      - {series: 'aiondb_ha_database_serving{job="bad", instance="c"}', values: 0x100}
      - {series: 'aiondb_ha_build_info{job="gone", instance="e", version="1"}', values: 1x10 stale}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="AiondbHaAllDown", job="gone"}', value: 1}
          - {labels: '{alertname="AiondbHaDatabaseDown", job="bad"}', value: 1}
          - {labels: '{alertname="AiondbHaNoPrimary", job="bad"}', value: 1}
          - {labels: '{alertname="AiondbHaNodeLost", job="bad"}', value: 1}
          - {labels: '{alertname="AiondbHaQuorumAtRisk", job="bad"}', value: 1}
          - {labels: '{alertname="AiondbHaFailsOverOften", job="bad"}', value: 1}
          - {labels: '{alertname="AiondbHaFallsBehind", job="bad"}', value: 1}
          - {labels: '{alertname="AiondbHaVersionsDiffer", job="bad"}', value: 1}
  # Only what cannot wait pages.
  - interval: 5m
    input_series:
      - series: 'aiondb_ha_findings{job="read-only", instance="a", code="postgres_read_only", severity="critical"}'
        values: 1x300
      - {series: 'aiondb_ha_warnings{job="read-only", instance="a"}', values: 1x300}
      - series: 'aiondb_ha_findings{job="restart", instance="a", code="postgres_restart_pending", severity="info"}'
        values: 1x300
      - {series: 'aiondb_ha_warnings{job="restart", instance="a"}', values: 1x300}
      - {series: 'aiondb_ha_warnings{job="older", instance="a"}', values: 1x300}
      - series: 'aiondb_ha_findings{job="cut", instance="a", team="db", code="replica_cut_off", severity="warning"}'
        values: 1x300
      - series: 'aiondb_ha_findings{job="cut", instance="d", code="no_quorum", severity="critical"}'
        values: 1x300
      - {series: 'aiondb_ha_database_serving{job="cut", instance="d"}', values: 0x300}
      - {series: 'aiondb_ha_voters{job="cut", instance="a"}', values: 3x300}
      - {series: 'aiondb_ha_voters{job="cut", instance="d"}', values: 3x300}
      - {series: 'aiondb_ha_voters_serving{job="cut", instance="a"}', values: 3x300}
      - {series: 'aiondb_ha_voters_serving{job="cut", instance="d"}', values: 0x300}
      - {series: 'aiondb_ha_voters{job="sick", instance="a"}', values: 3x300}
      - {series: 'aiondb_ha_voters_reachable{job="sick", instance="a"}', values: 3x300}
      - {series: 'aiondb_ha_voters_serving{job="sick", instance="a"}', values: 2x300}
      - {series: 'aiondb_ha_archive_lag_seconds{job="good", instance="a"}', values: 5x300}
      - {series: 'aiondb_ha_last_backup_age_seconds{job="good", instance="a"}', values: 90000x300}
      - {series: 'aiondb_ha_archive_lag_seconds{job="late", instance="a"}', values: 600x300}
      - {series: 'aiondb_ha_last_backup_age_seconds{job="late", instance="a"}', values: 200000x300}
    promql_expr_test:
      - expr: count by (alertname, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 1450m
        exp_samples:
          - {labels: '{alertname="AiondbHaCritical", job="read-only", severity="critical"}', value: 1}
          - {labels: '{alertname="AiondbHaQuorumAtRisk", job="sick", severity="critical"}', value: 1}
          - {labels: '{alertname="AiondbHaReminder", job="restart", severity="info"}', value: 1}
          - {labels: '{alertname="AiondbHaWarning", job="older", severity="warning"}', value: 1}
          - {labels: '{alertname="AiondbHaWarning", job="cut", severity="warning"}', value: 1}
          - {labels: '{alertname="AiondbHaDatabaseDown", job="cut", severity="warning"}', value: 1}
          - {labels: '{alertname="AiondbHaArchiveBehind", job="late", severity="warning"}', value: 1}
          - {labels: '{alertname="AiondbHaBackupOld", job="late", severity="warning"}', value: 1}
      - expr: count by (job, instance, team, code) (ALERTS{alertname="AiondbHaWarning"})
        eval_time: 1450m
        exp_samples:
          - {labels: '{job="older", instance="a"}', value: 1}
          - {labels: '{job="cut", instance="a", team="db", code="replica_cut_off"}', value: 1}
