# promtool test rules: one cluster that works, and one in which everything is wrong.
rule_files: [../aiondb-ha.rules.yml]
evaluation_interval: 1m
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
