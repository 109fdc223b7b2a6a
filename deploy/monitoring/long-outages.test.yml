# Run with: promtool test rules long-outages.test.yml
# These faults last for weeks, so the rules are evaluated twice a day.
rule_files: [alerts.yml]
evaluation_interval: 12h
tests:
  - interval: 12h
    input_series:
      - { series: 'up{job="db",instance="a"}', values: 1 0x90 }
      - { series: 'almandine_build_info{job="db",instance="a"}', values: 1 stale }
      - { series: 'up{job="deleted",instance="a"}', values: 1 stale }
      - { series: 'almandine_build_info{job="deleted",instance="a"}', values: 1 stale }
      - { series: 'almandine_last_backup_timestamp_seconds{job="deleted",instance="a"}', values: 0 stale }
      - { series: 'up{job="unrelated",instance="a"}', values: 0x90 }
    alert_rule_test:
      - alertname: AlmandineDeploymentDown
        eval_time: 29d
        exp_alerts:
          - exp_labels: { severity: critical, job: db }
            exp_annotations:
              summary: No node of db can be scraped.
              description: Check the hosts and the network.
              runbook: docs/guides/runbooks/node-down.md
          - exp_labels: { severity: critical, job: deleted }
            exp_annotations:
              summary: No node of deleted can be scraped.
              description: Check the hosts and the network.
              runbook: docs/guides/runbooks/node-down.md
      - alertname: AlmandineDeploymentDown
        eval_time: 40d
        exp_alerts:
          - exp_labels: { severity: critical, job: db }
            exp_annotations:
              summary: No node of db can be scraped.
              description: Check the hosts and the network.
              runbook: docs/guides/runbooks/node-down.md
      - alertname: AlmandineNodeDown
        eval_time: 40d
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, job: db }
            exp_annotations:
              summary: a cannot be scraped.
              description: Check the process, http-bind and the scrape credentials.
              runbook: docs/guides/runbooks/node-down.md
      - { alertname: AlmandineBackupMissing, eval_time: 40d, exp_alerts: [] }
  # One node has a wrong clock, and then restarts. The other job changes from a recorder to plain backups.
  - interval: 12h
    input_series:
      - { series: 'up{job="db",instance="a"}', values: 1x90 }
      - { series: 'almandine_build_info{job="db",instance="a"}', values: 1x90 }
      - { series: 'almandine_last_backup_timestamp_seconds{job="db",instance="a"}', values: 0 43200 999999999 0x90 }
      - { series: 'almandine_last_recording_timestamp_seconds{job="db",instance="a"}', values: 0 43200 0x90 }
      - { series: 'up{job="plain",instance="a"}', values: 1x90 }
      - { series: 'almandine_build_info{job="plain",instance="a"}', values: 1x90 }
      - { series: 'almandine_last_backup_timestamp_seconds{job="plain",instance="a"}', values: 0+43200x90 }
      - { series: 'almandine_last_recording_timestamp_seconds{job="plain",instance="a"}', values: 0 43200x90 }
    alert_rule_test:
      - alertname: AlmandineBackupTooOld
        eval_time: 40d
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              summary: The last good backup of db is more than 26 hours old.
              description: Read the log of the backup job, and run almandine backup --list.
              runbook: docs/guides/runbooks/backups-failing.md
      - alertname: AlmandineRecordingStopped
        eval_time: 40d
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              summary: The writes to db are no longer being recorded.
              description: Read the log of almandine backup --follow.
              runbook: docs/guides/runbooks/backups-failing.md
      - { alertname: AlmandineBackupMissing, eval_time: 40d, exp_alerts: [] }
