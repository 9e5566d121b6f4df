# Alerts for Prometheus. docs/operate/monitoring.md has a paragraph on each: what it means and what to do.
# They assume one cluster per job.
groups:
  - name: aiondb-ha
    rules:
      - alert: AiondbHaNoPrimary
        expr: max by (job) (aiondb_ha_primary) == 0
        for: 15s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.job }} has no primary: writes fail"}
      - alert: AiondbHaAllDown
        expr: >-
          count by (job) (last_over_time(aiondb_ha_build_info[1d]))
          unless count by (job) (aiondb_ha_build_info)
        for: 15s
        labels: {severity: critical}
        annotations: {summary: "no node of {{ $labels.job }} answers"}
      - alert: AiondbHaDatabaseDown
        expr: aiondb_ha_database_serving == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "clients cannot use the database of {{ $labels.instance }}"}
      - alert: AiondbHaNodeLost
        expr: max by (job, node) (aiondb_ha_node_alive) == 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "no node of {{ $labels.job }} reaches node {{ $labels.node }}"}
      - alert: AiondbHaQuorumAtRisk
        expr: >-
          min by (job) (aiondb_ha_voters_reachable - floor(aiondb_ha_voters / 2)) <= 1
          and max by (job) (aiondb_ha_voters) > 2
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "the loss of one more voter stops all writes of {{ $labels.job }}"}
      - alert: AiondbHaHalted
        expr: aiondb_ha_halted == 1
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has stopped applying commands"}
      - alert: AiondbHaFailsOverOften
        expr: sum by (job) (increase(aiondb_ha_failovers_total{cause="silence"}[1h])) > 2
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.job }} has replaced its primary more than twice in an hour"}
      - alert: AiondbHaFallsBehind
        expr: >-
          max by (job, node) (min_over_time(aiondb_ha_node_lag_lsns[5m]) > 0
          and delta(aiondb_ha_node_lag_lsns[5m]) > 0)
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "node {{ $labels.node }} of {{ $labels.job }} falls further behind the primary"}
      - alert: AiondbHaDiskFull
        expr: aiondb_ha_disk_full == 1
        labels: {severity: critical}
        annotations: {summary: "the state directory of {{ $labels.instance }} has no room"}
      - alert: AiondbHaDiskTooSlow
        expr: aiondb_ha_disk_too_slow == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "the disk of {{ $labels.instance }} is too slow for the timeouts of the cluster"}
      - alert: AiondbHaPaused
        expr: max by (job) (aiondb_ha_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "failover of {{ $labels.job }} has been paused for an hour"}
      - alert: AiondbHaCertificateExpires
        expr: >-
          aiondb_ha_certificate_expires_seconds < 14 * 86400
          or aiondb_ha_api_certificate_expires_seconds < 14 * 86400
        labels: {severity: warning}
        annotations: {summary: "a certificate of {{ $labels.instance }} expires within two weeks"}
      - alert: AiondbHaCredentialsFault
        expr: aiondb_ha_credentials_fault == 1 or aiondb_ha_api_certificate_fault == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} cannot use its new secrets or certificates"}
      - alert: AiondbHaVersionsDiffer
        expr: count by (job) (count by (job, version) (aiondb_ha_build_info)) > 1
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "an upgrade of {{ $labels.job }} has not been completed for an hour"}
      - alert: AiondbHaWarning
        expr: aiondb_ha_warnings > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "the status of {{ $labels.instance }} has warnings"}
