# Run with: promtool test rules alerts.test.yml
# In each test the series are normal for 30 minutes, and then show the fault.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="db",instance="a"}', values: 1+0x29 0+0x30 }
      - { series: 'almandine_build_info{job="db",instance="a"}', values: 1+0x29 stale }
      - { series: 'up{job="unrelated",instance="x"}', values: 0+0x60 }
    alert_rule_test:
      - { alertname: AlmandineNodeDown, eval_time: 30m, exp_alerts: [] }
      - alertname: AlmandineNodeDown
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: "a" }
            exp_annotations:
              summary: a cannot be scraped.
              description: Check the process, http-bind and the scrape credentials.
              runbook: docs/guides/runbooks/node-down.md
  - interval: 1m
    input_series:
      - { series: 'up{job="db",instance="a"}', values: 1+0x29 0+0x30 }
      - { series: 'almandine_build_info{job="db",instance="a"}', values: 1+0x29 stale }
      - { series: 'up{job="unrelated",instance="x"}', values: 0+0x60 }
    alert_rule_test:
      - { alertname: AlmandineDeploymentDown, eval_time: 30m, exp_alerts: [] }
      - alertname: AlmandineDeploymentDown
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: critical, job: db }
            exp_annotations:
              summary: No node of db can be scraped.
              description: Check the hosts and the network.
              runbook: docs/guides/runbooks/node-down.md
  - interval: 1m
    input_series:
      - { series: 'almandine_quorum_reachable{job="db",instance="a"}', values: 1+0x29 0+0x30 }
    alert_rule_test:
      - { alertname: AlmandineQuorumLost, eval_time: 30m, exp_alerts: [] }
      - alertname: AlmandineQuorumLost
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: critical, job: db }
            exp_annotations:
              summary: No node of db reaches a quorum.
              description: Restart or reconnect the voters. To continue without them, run almandine failover.
              runbook: docs/guides/runbooks/quorum-lost.md
  - interval: 1m
    input_series:
      - { series: 'redis_cluster_slots_ok{job="db",instance="a"}', values: 16384+0x29 10923+0x30 }
      - { series: 'almandine_quorum_reachable{job="db",instance="a"}', values: 1+0x60 }
    alert_rule_test:
      - { alertname: AlmandineSlotsDown, eval_time: 30m, exp_alerts: [] }
      - alertname: AlmandineSlotsDown
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: critical, job: db }
            exp_annotations:
              summary: Some slots of db are not served.
              description: Run almandine status to find the shard, and restart its nodes.
              runbook: docs/guides/runbooks/shard-without-a-primary.md
  - interval: 1m
    input_series:
      - { series: 'almandine_shard_serving{job="db",instance="a"}', values: 1+0x29 0+0x30 }
      - { series: 'almandine_quorum_reachable{job="db",instance="a"}', values: 1+0x60 }
    alert_rule_test:
      - { alertname: AlmandineShardNotServing, eval_time: 30m, exp_alerts: [] }
      - alertname: AlmandineShardNotServing
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: critical, job: db, instance: "a" }
            exp_annotations:
              summary: The shard of a has no primary that accepts writes.
              description: Run almandine status for the cause and the remedy.
              runbook: docs/guides/runbooks/shard-without-a-primary.md
  - interval: 1m
    input_series:
      - { series: 'almandine_writes_refused{job="db",instance="a"}', values: 0+0x29 1+0x30 }
    alert_rule_test:
      - { alertname: AlmandineWritesRefused, eval_time: 30m, exp_alerts: [] }
      - alertname: AlmandineWritesRefused
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: critical, job: db, instance: "a" }
            exp_annotations:
              summary: a cannot persist writes.
              description: Free disk space, or repair the disk.
              runbook: docs/guides/runbooks/disk-full.md
  - interval: 1m
    input_series:
      - { series: 'almandine_member_reachable{job="db",instance="a",address="b:6379"}', values: 1+0x29 0+0x30 }
    alert_rule_test:
      - { alertname: AlmandineMemberUnreachable, eval_time: 31m, exp_alerts: [] }
      - alertname: AlmandineMemberUnreachable
        eval_time: 32m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, address: "b:6379" }
            exp_annotations:
              summary: b:6379 is unreachable for its peers.
              description: Restart or reconnect the node. If it is lost for good, run almandine remove.
              runbook: docs/guides/runbooks/node-down.md
  - interval: 1m
    input_series:
      - { series: 'redis_master_link_up{job="db",instance="a"}', values: 1+0x29 0+0x30 }
      - { series: 'almandine_build_info{job="db",instance="a"}', values: 1+0x60 }
    alert_rule_test:
      - { alertname: AlmandineReplicaLinkDown, eval_time: 34m, exp_alerts: [] }
      - alertname: AlmandineReplicaLinkDown
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: "a" }
            exp_annotations:
              summary: a is not in sync with its primary.
              description: Check the progress of the resync in the console, and the log of the replica.
              runbook: docs/guides/runbooks/replica-behind.md
  - interval: 1m
    input_series:
      - { series: 'almandine_replica_lag_bytes{job="db",instance="a",address="b:6379"}', values: 1000+0x29 99000000+0x30 }
    alert_rule_test:
      - { alertname: AlmandineReplicaLagging, eval_time: 34m, exp_alerts: [] }
      - alertname: AlmandineReplicaLagging
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, address: "b:6379" }
            exp_annotations:
              summary: b:6379 is more than 64 MB behind its primary.
              description: Check the network, CPU and disk of the replica.
              runbook: docs/guides/runbooks/replica-behind.md
  - interval: 1m
    input_series:
      - { series: 'almandine_failovers_total{job="db",instance="a",cause="automatic"}', values: 0+0x29 1+0x30 }
      - { series: 'almandine_failovers_total{job="db",instance="a",cause="planned"}', values: 0+1x60 }
    alert_rule_test:
      - { alertname: AlmandineFailover, eval_time: 29m, exp_alerts: [] }
      - alertname: AlmandineFailover
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              summary: db had an unplanned failover.
              description: Find the cause in the log of the former primary, and check for quarantined writes.
              runbook: docs/guides/runbooks/unplanned-failover.md
  - interval: 1m
    input_series:
      - { series: 'almandine_report_age_seconds{job="db",instance="a"}', values: 1+0x29 60+0x30 }
    alert_rule_test:
      - { alertname: AlmandineCommandThreadBlocked, eval_time: 30m, exp_alerts: [] }
      - alertname: AlmandineCommandThreadBlocked
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: critical, job: db, instance: "a" }
            exp_annotations:
              summary: The command thread of a does not respond.
              description: Look for a slow command, a script or a stalled disk.
              runbook: docs/guides/runbooks/requests-are-slow.md
  - interval: 1m
    input_series:
      - { series: 'almandine_replica_lag_seconds{job="db",instance="a"}', values: 0+0x29 25+0x30 }
    alert_rule_test:
      - { alertname: AlmandineReplicaBehind, eval_time: 31m, exp_alerts: [] }
      - alertname: AlmandineReplicaBehind
        eval_time: 32m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: "a" }
            exp_annotations:
              summary: a reports a replica that is more than 10 seconds behind.
              description: A failover would lose those writes, or not happen. Check the network, CPU and disk of the replica.
              runbook: docs/guides/runbooks/replica-behind.md
  - interval: 1m
    input_series:
      - { series: 'almandine_members_missing{job="db",instance="a"}', values: 0+0x29 1+0x30 }
    alert_rule_test:
      - { alertname: AlmandineMembersMissing, eval_time: 34m, exp_alerts: [] }
      - alertname: AlmandineMembersMissing
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              summary: db has fewer nodes than it was built with.
              description: Start the missing nodes or new ones. To keep the smaller size, run almandine remove --missing.
              runbook: docs/guides/runbooks/node-down.md
  - interval: 1m
    input_series:
      - { series: 'almandine_memory_short{job="db",instance="a"}', values: 0+0x29 1+0x30 }
    alert_rule_test:
      - { alertname: AlmandineMemoryNearLimit, eval_time: 34m, exp_alerts: [] }
      - alertname: AlmandineMemoryNearLimit
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: "a" }
            exp_annotations:
              summary: a uses over 90 % of maxmemory and cannot evict.
              description: Raise maxmemory, delete keys or add shards.
              runbook: docs/guides/runbooks/memory-full.md
  - interval: 1m
    input_series:
      - { series: 'redis_connected_clients{job="db",instance="a"}', values: 50+0x29 95+0x30 }
      - { series: 'redis_max_clients{job="db",instance="a"}', values: 100+0x60 }
      - { series: 'almandine_build_info{job="db",instance="a"}', values: 1+0x60 }
    alert_rule_test:
      - { alertname: AlmandineClientsNearLimit, eval_time: 34m, exp_alerts: [] }
      - alertname: AlmandineClientsNearLimit
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: "a" }
            exp_annotations:
              summary: a uses over 90 % of maxclients.
              description: Look for leaked connections with CLIENT LIST, or raise maxclients.
              runbook: docs/guides/runbooks/too-many-clients.md
  - interval: 1m
    input_series:
      - { series: 'almandine_settings_differing_nodes{job="db",instance="a"}', values: 0+0x29 1+0x30 }
      - { series: 'almandine_settings_unapplied{job="db",instance="a"}', values: 0+0x60 }
    alert_rule_test:
      - { alertname: AlmandineSettingsDiffer, eval_time: 44m, exp_alerts: [] }
      - alertname: AlmandineSettingsDiffer
        eval_time: 45m
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              summary: The nodes of db have different users or libraries, or cannot apply a setting.
              description: Compare them with CLUSTER SETTINGS.
              runbook: docs/guides/runbooks/settings-differ.md
  - interval: 1m
    input_series:
      - { series: 'almandine_replica_mismatch{job="db",instance="a"}', values: 0+0x29 1+0x30 }
    alert_rule_test:
      - { alertname: AlmandineReplicaDiffers, eval_time: 29m, exp_alerts: [] }
      - alertname: AlmandineReplicaDiffers
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical, job: db, instance: "a" }
            exp_annotations:
              summary: The data of a differs from its primary's.
              description: Run almandine verify to see which keys differ. Either node may be the wrong one. If the replica has healed, check its quarantine and run REPLCONF VERIFY DISMISS on it.
              runbook: docs/guides/runbooks/replica-differs.md
  # The targets of deleted pods vanish instead of being down.
  - interval: 1m
    input_series:
      - { series: 'up{job="db",instance="a"}', values: 1+0x29 stale }
      - { series: 'almandine_build_info{job="db",instance="a"}', values: 1+0x29 stale }
    alert_rule_test:
      - alertname: AlmandineDeploymentDown
        eval_time: 50m
        exp_alerts:
          - exp_labels: { severity: critical, job: db }
            exp_annotations:
              summary: No node of db can be scraped.
              description: Check the hosts and the network.
              runbook: docs/guides/runbooks/node-down.md
  # The node restarts after its only backup. The other job takes none.
  - interval: 5m
    input_series:
      - { series: 'up{job="db",instance="a"}', values: 1x332 }
      - { series: 'almandine_build_info{job="db",instance="a"}', values: 1x332 }
      - { series: 'up{job="cache",instance="b"}', values: 1x332 }
      - { series: 'almandine_build_info{job="cache",instance="b"}', values: 1x332 }
      - { series: 'almandine_last_backup_timestamp_seconds{job="db",instance="a"}', values: 0 300 0x330 }
      - { series: 'almandine_last_backup_timestamp_seconds{job="cache",instance="b"}', values: 0x332 }
      - { series: 'almandine_last_recording_timestamp_seconds{job="db",instance="a"}', values: 0+300x320 }
      - { series: 'almandine_cgroup_memory_limit_bytes{job="db",instance="a"}', values: 0x320 100x12 }
      - { series: 'redis_memory_used_rss_bytes{job="db",instance="a"}', values: 95x332 }
    alert_rule_test:
      - { alertname: AlmandineBackupMissing, eval_time: 25h, exp_alerts: [] }
      - alertname: AlmandineBackupMissing
        eval_time: 27h
        exp_alerts:
          - exp_labels: { severity: warning, job: cache }
            exp_annotations:
              summary: No backup of cache has ever succeeded.
              description: Schedule backups, or read the log of the backup job. Silence this for a job that needs none.
              runbook: docs/guides/runbooks/backups-failing.md
      - { alertname: AlmandineBackupTooOld, eval_time: 26h, exp_alerts: [] }
      - alertname: AlmandineBackupTooOld
        eval_time: 27h
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              summary: The last good backup of db is more than 26 hours old.
              description: Read the log of the backup job, and run almandine backup --list.
              runbook: docs/guides/runbooks/backups-failing.md
      - { alertname: AlmandineRecordingStopped, eval_time: 26h, exp_alerts: [] }
      - alertname: AlmandineRecordingStopped
        eval_time: 27h
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              summary: The writes to db are no longer being recorded.
              description: Read the log of almandine backup --follow.
              runbook: docs/guides/runbooks/backups-failing.md
      - { alertname: AlmandineContainerNearLimit, eval_time: 26h, exp_alerts: [] }
      - alertname: AlmandineContainerNearLimit
        eval_time: 27h
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: "a" }
            exp_annotations:
              summary: a uses over 90 % of its container's memory.
              description: Lower maxmemory or raise the limit, before the kernel kills the node.
              runbook: docs/guides/runbooks/memory-full.md
  - interval: 1m
    input_series:
      - { series: 'redis_instance_info{job="db",instance="a",maxmemory_policy="noeviction"}', values: 1+0x60 }
      - { series: 'almandine_build_info{job="db",instance="a"}', values: 1+0x60 }
      - { series: 'almandine_tier_used_bytes{job="db",instance="a"}', values: 50+0x29 95+0x30 }
      - { series: 'almandine_tier_capacity_bytes{job="db",instance="a"}', values: 100+0x60 }
      - { series: 'almandine_tier_errors_total{job="db",instance="a"}', values: 0+0x29 1+0x30 }
    alert_rule_test:
      - { alertname: AlmandineTierNearLimit, eval_time: 34m, exp_alerts: [] }
      - { alertname: AlmandineTierFailing, eval_time: 29m, exp_alerts: [] }
      - alertname: AlmandineTierNearLimit
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: "a" }
            exp_annotations:
              summary: a uses over 90 % of its tier and cannot evict.
              description: Raise tier-size, free space on its volume, delete keys or add shards.
              runbook: docs/guides/runbooks/memory-full.md
      - alertname: AlmandineTierFailing
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: critical, job: db, instance: "a" }
            exp_annotations:
              summary: The tier of a has failed to read or write.
              description: Check the disk of tier-dir.
              runbook: docs/guides/runbooks/tier-failing.md
  - interval: 1m
    input_series:
      - { series: 'almandine_acting_primary{job="db",instance="a",shard="s"}', values: 1+0x90 }
      - { series: 'almandine_acting_primary{job="db",instance="b",shard="s"}', values: 0+0x29 1+0x60 }
      - { series: 'almandine_acting_primary{job="db",instance="c",shard="t"}', values: 1+0x90 }
      - { series: 'almandine_defects{job="db",instance="a",kind="directory"}', values: 0+0x29 1+0x60 }
      - { series: 'almandine_defects{job="db",instance="b",kind="indexes"}', values: 1+0x90 }
      - { series: 'almandine_search_indexes_failed{job="db",instance="b"}', values: 1+0x90 }
      - { series: 'almandine_certificate_expiry_timestamp_seconds{job="db",instance="a"}', values: 1211370+0x90 }
      - { series: 'almandine_certificate_expiry_timestamp_seconds{job="db",instance="b"}', values: 0+0x90 }
    alert_rule_test:
      - { alertname: AlmandineTwoPrimaries, eval_time: 29m, exp_alerts: [] }
      - { alertname: AlmandineDefect, eval_time: 34m, exp_alerts: [] }
      - { alertname: AlmandineIndexesRebuilding, eval_time: 59m, exp_alerts: [] }
      - { alertname: AlmandineCertificateExpiring, eval_time: 34m, exp_alerts: [] }
      - alertname: AlmandineTwoPrimaries
        eval_time: 32m
        exp_alerts:
          - exp_labels: { severity: critical, job: db, shard: s }
            exp_annotations:
              summary: A shard of db has two primaries.
              description: Run almandine status, and keep clients away from the side that it names.
              runbook: docs/guides/runbooks/two-primaries.md
      - alertname: AlmandineIndexFailed
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: b }
            exp_annotations:
              summary: A search index does not fit into the memory of b, so its queries fail.
              description: Raise maxmemory, or drop the index without DD.
              runbook: docs/guides/runbooks/index-unavailable.md
      - alertname: AlmandineDefect
        eval_time: 36m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: "a", kind: directory }
            exp_annotations:
              summary: a has a directory defect, which can spoil the next failover.
              description: Run almandine status for the details and the remedy.
              runbook: docs/guides/runbooks/defects.md
      - alertname: AlmandineIndexesRebuilding
        eval_time: 61m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: "b", kind: indexes }
            exp_annotations:
              summary: b has been rebuilding its search indexes for an hour.
              description: Check INFO search, and whether maxmemory holds the indexes.
              runbook: docs/guides/runbooks/index-unavailable.md
      - alertname: AlmandineCertificateExpiring
        eval_time: 36m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: "a" }
            exp_annotations:
              summary: A certificate of a expires within 14 days.
              description: Replace the files and send SIGHUP. Silence this for short-lived certificates; AlmandineDefect covers them.
              runbook: docs/guides/runbooks/certificate-expiring.md
  - interval: 1m
    input_series:
      - { series: 'almandine_site_peer_reachable{job="db",instance="a"}', values: 1+0x29 0+0x70 }
      - { series: 'almandine_site_peer_reachable{job="db",instance="b"}', values: 0+0x100 }
    alert_rule_test:
      - { alertname: AlmandineSiteUnreachable, eval_time: 30m, exp_alerts: [] }
      - alertname: AlmandineSiteUnreachable
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: critical, job: db }
            exp_annotations:
              summary: No node of db reaches the other site.
              description: Check that site, the network and the standby-* parameters. If the active site is lost, run almandine standby promote.
              runbook: docs/guides/runbooks/standby-behind.md
  - interval: 1m
    input_series:
      - { series: 'almandine_site_link{job="db",instance="a",state="down"}', values: 1+0x100 }
      - { series: 'almandine_site_peer_reachable{job="db",instance="a"}', values: 0+0x29 1+0x70 }
      - { series: 'redis_master_link_up{job="db",instance="a"}', values: 0+0x100 }
      - { series: 'almandine_build_info{job="db",instance="a"}', values: 1+0x100 }
    alert_rule_test:
      - { alertname: AlmandineReplicaLinkDown, eval_time: 40m, exp_alerts: [] }
      - { alertname: AlmandineSiteLinkDown, eval_time: 31m, exp_alerts: [] }
      - alertname: AlmandineSiteLinkDown
        eval_time: 32m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: a, state: down }
            exp_annotations:
              summary: The shard of a has no link to the other site.
              description: Run almandine status at the standby for the reason.
              runbook: docs/guides/runbooks/standby-behind.md
  - interval: 1m
    input_series:
      - { series: 'almandine_site_link{job="db",instance="a",state="refused"}', values: 0+0x29 1+0x70 }
      - { series: 'almandine_site_link{job="db",instance="a",state="up"}', values: 1+0x29 0+0x70 }
    alert_rule_test:
      - { alertname: AlmandineSiteLinkRefused, eval_time: 30m, exp_alerts: [] }
      - alertname: AlmandineSiteLinkRefused
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: critical, job: db, instance: a, state: refused }
            exp_annotations:
              summary: The standby a has data that its source has lost.
              description: Decide which data to keep. The standby may hold the only copy.
              runbook: docs/guides/runbooks/standby-behind.md
  - interval: 1m
    input_series:
      - { series: 'almandine_site_lag_seconds{job="db",instance="a"}', values: 0.2+0x29 45+0x70 }
      - { series: 'almandine_site_active{job="db",instance="a"}', values: 0+0x100 }
    alert_rule_test:
      - { alertname: AlmandineStandbyLagging, eval_time: 34m, exp_alerts: [] }
      - alertname: AlmandineStandbyLagging
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              summary: The standby db is more than 30 seconds behind.
              description: A promotion would lose those writes. Check the bandwidth between the sites, and the CPU and disks of the standby.
              runbook: docs/guides/runbooks/standby-behind.md
  - interval: 1m
    input_series:
      - { series: 'almandine_site_synced_slots{job="db",instance="a"}', values: 16384+0x29 8192+0x70 }
    alert_rule_test:
      - { alertname: AlmandineStandbyIncomplete, eval_time: 59m, exp_alerts: [] }
      - alertname: AlmandineStandbyIncomplete
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              summary: The standby db has no complete copy, so it cannot take over.
              description: Check the progress of the sync with almandine status.
              runbook: docs/guides/runbooks/standby-behind.md
  - interval: 1m
    input_series:
      - { series: 'almandine_site_unpaired_shards{job="db",instance="a"}', values: 0+0x29 1+0x70 }
    alert_rule_test:
      - { alertname: AlmandineStandbyLacksShards, eval_time: 34m, exp_alerts: [] }
      - alertname: AlmandineStandbyLacksShards
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: db }
            exp_annotations:
              summary: db reports a shard that has no counterpart at the standby.
              description: Start spare nodes at the standby.
              runbook: docs/guides/runbooks/standby-behind.md
  - interval: 1m
    input_series:
      - { series: 'almandine_disk_shortfall_bytes{job="db",instance="a"}', values: 0+0x29 3145728+0x30 }
    alert_rule_test:
      - { alertname: AlmandineDiskNearlyFull, eval_time: 34m, exp_alerts: [] }
      - alertname: AlmandineDiskNearlyFull
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: db, instance: "a" }
            exp_annotations:
              summary: a will soon have no disk space for an AOF rewrite or a resync.
              description: Enlarge the volume of dir by at least 3MiB.
              runbook: docs/guides/runbooks/disk-full.md
