# Alerts for Prometheus. docs/operate/monitoring.md says what each means, and what to do. They assume one cluster per
# job. Page for the severity critical only: clients fail, or are about to.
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
        # For that of the primary, AiondbHaNoPrimary pages.
        expr: aiondb_ha_database_serving == 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "clients cannot use the database of {{ $labels.instance }}"}
      - alert: AiondbHaNodeLost
        expr: max by (job, node) (aiondb_ha_node_alive) == 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "no node of {{ $labels.job }} reaches node {{ $labels.node }}"}
      - alert: AiondbHaQuorumAtRisk
        # The best view counts, because a node that is cut off reaches nobody. A reboot takes less than the delay.
        expr: >-
          max by (job) ((aiondb_ha_voters_serving or aiondb_ha_voters_reachable) - floor(aiondb_ha_voters / 2)) <= 1
          and max by (job) (aiondb_ha_voters) > 2
        for: 30m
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
      - alert: AiondbHaArchiveBehind
        expr: max by (job) (aiondb_ha_archive_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "the WAL archive of {{ $labels.job }} is {{ $value | humanizeDuration }} behind"}
      - alert: AiondbHaBackupOld
        expr: min by (job) (aiondb_ha_last_backup_age_seconds) > 36 * 3600
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "the age of the last backup of {{ $labels.job }} is {{ $value | humanizeDuration }}"}
      - alert: AiondbHaCritical
        # The codes that are left out have alerts above. A node that is cut off has the first two while clients work.
        expr: >-
          max by (job, code) (aiondb_ha_findings{severity="critical",
          code!~"no_primary|no_quorum|database_down|node_halted|node_failed"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has the critical finding {{ $labels.code }}"
          runbook_url: https://github.com/aiondb/aiondb-ha/blob/main/docs/runbooks/findings.md#{{ $labels.code }}
      - alert: AiondbHaWarning
        # Routes and silences rely on the target's labels. Nodes before 0.1.5 only count their warnings.
        expr: >-
          aiondb_ha_findings{severity="warning"}
          or (aiondb_ha_warnings > 0 unless on (job, instance) aiondb_ha_findings)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the status of {{ $labels.instance }} has warnings{{ with $labels.code }}: {{ . }}{{ end }}"
          runbook_url: https://github.com/aiondb/aiondb-ha/blob/main/docs/runbooks/findings.md#{{ $labels.code }}
      - alert: AiondbHaReminder
        expr: max by (job, code) (aiondb_ha_findings{severity="info"})
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.job }} has had {{ $labels.code }} for a day"
          runbook_url: https://github.com/aiondb/aiondb-ha/blob/main/docs/runbooks/findings.md#{{ $labels.code }}
