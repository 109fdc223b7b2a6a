# Prometheus alert rules for Almandine. Give each deployment a separate job (within its namespace, on Kubernetes).
# The joins with almandine_build_info keep the rules from matching other targets, such as redis_exporter.
groups:
  - name: almandine
    rules:
      # A node that is down exports nothing, and one that restarts forgets its backups. These three rules read their
      # own last value, so they remember a job while it has targets, and for 30 days after that.
      - record: job:almandine:last_target_seconds
        expr: |
          (max by (namespace, job) (timestamp(up)
              and on (namespace, job) (almandine_build_info or last_over_time(job:almandine:last_target_seconds[7d])))
            or last_over_time(job:almandine:last_target_seconds[7d])) > time() - 30 * 86400
      # A time in the future comes from a wrong clock, and would hide all later ones.
      - record: job:almandine:last_backup_seconds
        expr: |
          max by (namespace, job) ((almandine_last_backup_timestamp_seconds < time() + 3600)
            or last_over_time(job:almandine:last_backup_seconds[7d]))
            and on (namespace, job) job:almandine:last_target_seconds
      - record: job:almandine:last_recording_seconds
        expr: |
          max by (namespace, job) ((almandine_last_recording_timestamp_seconds < time() + 3600)
            or last_over_time(job:almandine:last_recording_seconds[7d]))
            and on (namespace, job) job:almandine:last_target_seconds
      - alert: AlmandineNodeDown
        expr: up == 0 and on (namespace, job) job:almandine:last_target_seconds
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
          description: Check the process, http-bind and the scrape credentials.
          runbook: docs/guides/runbooks/node-down.md
      - alert: AlmandineDeploymentDown
        expr: job:almandine:last_target_seconds unless on (namespace, job) up == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} can be scraped."
          description: Check the hosts and the network.
          runbook: docs/guides/runbooks/node-down.md
      # The primary of a pair can accept writes without a quorum.
      - alert: AlmandineQuorumLost
        expr: |
          max by (namespace, job) (almandine_quorum_reachable) == 0
            unless on (namespace, job) (almandine_acting_primary == 1
              and on (namespace, job, instance) almandine_shard_serving == 1
              unless on (namespace, job, instance) redis_cluster_slots_ok < 16384)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} reaches a quorum."
          description: Restart or reconnect the voters. To continue without them, run almandine failover.
          runbook: docs/guides/runbooks/quorum-lost.md
      - alert: AlmandineSlotsDown
        expr: |
          min by (namespace, job) (redis_cluster_slots_ok
            and on (job, instance) almandine_quorum_reachable == 1) < 16384
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Some slots of {{ $labels.job }} are not served."
          description: Run almandine status to find the shard, and restart its nodes.
          runbook: docs/guides/runbooks/shard-without-a-primary.md
      # A replica that has lost contact does not count while its primary reports that it serves.
      - alert: AlmandineShardNotServing
        expr: |
          almandine_shard_serving == 0
            unless almandine_quorum_reachable == 0
            unless on (namespace, job, instance) (almandine_acting_primary == 0
              and on (namespace, job, shard) (almandine_acting_primary == 1
                and on (namespace, job, instance) almandine_shard_serving == 1))
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The shard of {{ $labels.instance }} has no primary that accepts writes."
          description: Run almandine status for the cause and the remedy.
          runbook: docs/guides/runbooks/shard-without-a-primary.md
      - alert: AlmandineTwoPrimaries
        expr: sum by (namespace, job, shard) (almandine_acting_primary) > 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A shard of {{ $labels.job }} has two primaries."
          description: Run almandine status, and keep clients away from the side that it names.
          runbook: docs/guides/runbooks/two-primaries.md
      - alert: AlmandineDefect
        expr: almandine_defects{kind!="indexes"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a {{ $labels.kind }} defect, which can spoil the next failover."
          description: Run almandine status for the details and the remedy.
          runbook: docs/guides/runbooks/defects.md
      - alert: AlmandineIndexesRebuilding
        expr: almandine_defects{kind="indexes"} > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has been rebuilding its search indexes for an hour."
          description: Check INFO search, and whether maxmemory holds the indexes.
          runbook: docs/guides/runbooks/index-unavailable.md
      - alert: AlmandineIndexFailed
        expr: almandine_search_indexes_failed > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A search index does not fit into the memory of {{ $labels.instance }}, so its queries fail."
          description: Raise maxmemory, or drop the index without DD.
          runbook: docs/guides/runbooks/index-unavailable.md
      - alert: AlmandineCertificateExpiring
        expr: (almandine_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 14 days."
          description: Replace the files and send SIGHUP. Silence this for short-lived certificates; AlmandineDefect covers them.
          runbook: docs/guides/runbooks/certificate-expiring.md
      - alert: AlmandineDiskNearlyFull
        expr: almandine_disk_shortfall_bytes > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} will soon have no disk space for an AOF rewrite or a resync."
          description: "Enlarge the volume of dir by at least {{ $value | humanize1024 }}B."
          runbook: docs/guides/runbooks/disk-full.md
      - alert: AlmandineWritesRefused
        expr: almandine_writes_refused == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot persist writes."
          description: Free disk space, or repair the disk.
          runbook: docs/guides/runbooks/disk-full.md
      - alert: AlmandineMemberUnreachable
        expr: avg by (namespace, job, address) (almandine_member_reachable) <= 0.5
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.address }} is unreachable for its peers."
          description: Restart or reconnect the node. If it is lost for good, run almandine remove.
          runbook: docs/guides/runbooks/node-down.md
      # A witness has no link, and reports the port 0.
      - alert: AlmandineReplicaLinkDown
        expr: |
          redis_master_link_up{master_port!="0"} == 0 and on (job, instance) almandine_build_info
            unless on (job, instance) almandine_site_link
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not in sync with its primary."
          description: Check the progress of the resync in the console, and the log of the replica.
          runbook: docs/guides/runbooks/replica-behind.md
      - alert: AlmandineReplicaDiffers
        expr: almandine_replica_mismatch == 1
        labels: { severity: critical }
        annotations:
          summary: "The data of {{ $labels.instance }} differs from its primary's."
          description: Run almandine verify to see which keys differ. Either node may be the wrong one. If the replica has healed, check its quarantine and run REPLCONF VERIFY DISMISS on it.
          runbook: docs/guides/runbooks/replica-differs.md
      - alert: AlmandineReplicaLagging
        expr: max by (namespace, job, address) (almandine_replica_lag_bytes) > 64 * 1024 * 1024
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.address }} is more than 64 MB behind its primary."
          description: Check the network, CPU and disk of the replica.
          runbook: docs/guides/runbooks/replica-behind.md
      - alert: AlmandineReplicaBehind
        expr: almandine_replica_lag_seconds > 10
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports a replica that is more than 10 seconds behind."
          description: A failover would lose those writes, or not happen. Check the network, CPU and disk of the replica.
          runbook: docs/guides/runbooks/replica-behind.md
      - alert: AlmandineMembersMissing
        expr: max by (namespace, job) (almandine_members_missing) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has fewer nodes than it was built with."
          description: Start the missing nodes or new ones. To keep the smaller size, run almandine remove --missing.
          runbook: docs/guides/runbooks/node-down.md
      - alert: AlmandineFailover
        expr: |
          max by (namespace, job) (increase(almandine_failovers_total{cause=~"automatic|forced|takeover"}[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} had an unplanned failover."
          description: Find the cause in the log of the former primary, and check for quarantined writes.
          runbook: docs/guides/runbooks/unplanned-failover.md
      - alert: AlmandineCommandThreadBlocked
        expr: almandine_report_age_seconds > 10
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The command thread of {{ $labels.instance }} does not respond."
          description: Look for a slow command, a script or a stalled disk.
          runbook: docs/guides/runbooks/requests-are-slow.md
      - alert: AlmandineMemoryNearLimit
        expr: almandine_memory_short == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 90 % of maxmemory and cannot evict."
          description: Raise maxmemory, delete keys or add shards.
          runbook: docs/guides/runbooks/memory-full.md
      - alert: AlmandineTierNearLimit
        expr: |
          almandine_tier_used_bytes / almandine_tier_capacity_bytes > 0.9
            and on (job, instance) redis_instance_info{maxmemory_policy="noeviction"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 90 % of its tier and cannot evict."
          description: Raise tier-size, free space on its volume, delete keys or add shards.
          runbook: docs/guides/runbooks/memory-full.md
      - alert: AlmandineTierFailing
        expr: increase(almandine_tier_errors_total[10m]) > 0 or almandine_tier_damaged_keys > 0
        labels: { severity: critical }
        annotations:
          summary: "The tier of {{ $labels.instance }} has failed to read or write."
          description: Check the disk of tier-dir.
          runbook: docs/guides/runbooks/tier-failing.md
      - alert: AlmandineClientsNearLimit
        expr: redis_connected_clients / redis_max_clients > 0.9 and on (job, instance) almandine_build_info
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 90 % of maxclients."
          description: Look for leaked connections with CLIENT LIST, or raise maxclients.
          runbook: docs/guides/runbooks/too-many-clients.md
      - alert: AlmandineSettingsDiffer
        expr: max by (namespace, job) (almandine_settings_differing_nodes + almandine_settings_unapplied) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The nodes of {{ $labels.job }} have different users or libraries, or cannot apply a setting."
          description: Compare them with CLUSTER SETTINGS.
          runbook: docs/guides/runbooks/settings-differ.md
      - alert: AlmandineBackupMissing
        expr: job:almandine:last_backup_seconds == 0
        for: 26h
        labels: { severity: warning }
        annotations:
          summary: "No backup of {{ $labels.job }} has ever succeeded."
          description: Schedule backups, or read the log of the backup job. Silence this for a job that needs none.
          runbook: docs/guides/runbooks/backups-failing.md
      - alert: AlmandineBackupTooOld
        expr: time() - (job:almandine:last_backup_seconds > 0) > 26 * 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The last good backup of {{ $labels.job }} is more than 26 hours old."
          description: Read the log of the backup job, and run almandine backup --list.
          runbook: docs/guides/runbooks/backups-failing.md
      # After a week of plain backups, the recorder counts as retired.
      - alert: AlmandineRecordingStopped
        expr: |
          time() - (job:almandine:last_recording_seconds > 0) > 300
            unless job:almandine:last_backup_seconds - job:almandine:last_recording_seconds > 7 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The writes to {{ $labels.job }} are no longer being recorded."
          description: Read the log of almandine backup --follow.
          runbook: docs/guides/runbooks/backups-failing.md
      - alert: AlmandineContainerNearLimit
        expr: redis_memory_used_rss_bytes / (almandine_cgroup_memory_limit_bytes > 0) > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 90 % of its container's memory."
          description: Lower maxmemory or raise the limit, before the kernel kills the node.
          runbook: docs/guides/runbooks/memory-full.md
      - alert: AlmandineSiteUnreachable
        expr: max by (namespace, job) (almandine_site_peer_reachable) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} reaches the other site."
          description: Check that site, the network and the standby-* parameters. If the active site is lost, run almandine standby promote.
          runbook: docs/guides/runbooks/standby-behind.md
      - alert: AlmandineSiteLinkDown
        expr: |
          almandine_site_link{state="down"} == 1
            unless on (namespace, job) max by (namespace, job) (almandine_site_peer_reachable) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The shard of {{ $labels.instance }} has no link to the other site."
          description: Run almandine status at the standby for the reason.
          runbook: docs/guides/runbooks/standby-behind.md
      - alert: AlmandineSiteLinkRefused
        expr: almandine_site_link{state="refused"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The standby {{ $labels.instance }} has data that its source has lost."
          description: Decide which data to keep. The standby may hold the only copy.
          runbook: docs/guides/runbooks/standby-behind.md
      - alert: AlmandineStandbyLagging
        expr: max by (namespace, job) (almandine_site_lag_seconds and on (job, instance) almandine_site_active == 0) > 30
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The standby {{ $labels.job }} is more than 30 seconds behind."
          description: A promotion would lose those writes. Check the bandwidth between the sites, and the CPU and disks of the standby.
          runbook: docs/guides/runbooks/standby-behind.md
      - alert: AlmandineStandbyIncomplete
        expr: max by (namespace, job) (almandine_site_synced_slots) < 16384
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The standby {{ $labels.job }} has no complete copy, so it cannot take over."
          description: Check the progress of the sync with almandine status.
          runbook: docs/guides/runbooks/standby-behind.md
      - alert: AlmandineStandbyLacksShards
        expr: min by (namespace, job) (almandine_site_unpaired_shards) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} reports a shard that has no counterpart at the standby."
          description: Start spare nodes at the standby.
          runbook: docs/guides/runbooks/standby-behind.md
