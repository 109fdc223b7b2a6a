//! Simulated replication links: connecting, streaming and acknowledging.

use super::*;

/// Replication.
impl World {
    pub(in super::super) fn send_packet(&mut self, from: usize, to: usize, packet: Packet) {
        let is_isolated = |host: usize| {
            self.hosts[host]
                .runtime
                .as_deref()
                .is_some_and(NodeRuntime::is_isolated)
        };
        if self.partitions.contains_key(&(from, to)) || is_isolated(from) || is_isolated(to) {
            return;
        }
        let max_delay = if self.is_degraded { 120 } else { 4 };
        let at = self.now + 1 + self.rng.below(max_delay) as u64;
        let last = self.service.last_arrival.entry((from, to)).or_default();
        *last = at.max(*last);
        let delay = *last - self.now;
        let endpoint = |host: usize| (host, self.hosts[host].incarnation);
        let event = SimEvent::Replication(endpoint(to), endpoint(from), packet);
        self.schedule(delay, event);
    }

    /// Connects a replica to its primary if an attempt is due.
    pub(super) fn connect_upstream(&mut self, host: usize) {
        let now = self.now;
        let Some(runtime) = self.runtime(host) else {
            return;
        };
        let is_stale = |up: &mut Upstream| now >= up.received_at + STALE_MS;
        runtime.data.upstream.take_if(is_stale);
        let is_due = now >= runtime.loading_until && now >= runtime.attached_at + RETRY_MS;
        let primary = runtime.upstream_primary();
        if runtime.data.is_linked() || !is_due {
            return;
        }
        let Some(primary) = primary.and_then(|primary| self.host_of(primary)) else {
            return;
        };
        self.service.links += 1;
        let link = self.service.links;
        if let Some(runtime) = self.runtime(host) {
            runtime.attached_at = now;
            if runtime.data.upstream.is_none() {
                runtime.data.upstream = Some(Upstream {
                    host: primary,
                    link,
                    is_linked: false,
                    resync: None,
                    received_at: now,
                });
                self.send_packet(host, primary, Packet::Attach { link });
            }
        }
    }

    /// Sends a primary's log to its replicas.
    pub(super) fn stream(&mut self, host: usize) {
        let now = self.now;
        let Some(runtime) = self.runtime(host).filter(|runtime| runtime.has_served) else {
            return;
        };
        let shard_epoch = runtime
            .primary_shard()
            .and_then(|id| Some((id, runtime.shard(id)?.epoch)));
        let (log, history) = (runtime.data.log.clone(), runtime.data.history.clone());
        let is_due = |replica: &ReplicaLink| {
            let is_same = |(sent, at): (usize, u64)| sent == log.len() && now < at + RETRY_MS;
            !replica.sent.is_some_and(is_same)
        };
        let mut due = Vec::new();
        for replica in runtime.data.replicas.values_mut() {
            if is_due(replica) {
                replica.sent = Some((log.len(), now));
                due.push((replica.host, replica.link));
            }
        }
        for (to, link) in due {
            let (log, history) = (log.clone(), history.clone());
            self.send_packet(
                host,
                to,
                Packet::Stream {
                    link,
                    log,
                    history,
                    shard_epoch,
                },
            );
        }
    }

    pub(in super::super) fn receive_packet(
        &mut self,
        (host, incarnation): (usize, u64),
        (from, peer): (usize, u64),
        packet: Packet,
    ) -> Result<(), String> {
        self.invariants.take_violation()?;
        let is_alive = |host: usize, incarnation| {
            let peer = &self.hosts[host];
            peer.machine.is_some() && peer.incarnation == incarnation
        };
        if !is_alive(host, incarnation) || !is_alive(from, peer) {
            return Ok(());
        }
        let (now, node) = (self.now, self.node_id(from));
        let may_undo_writes = self.rng.below(2) == 0;
        let transfer_max = if self.is_healed {
            0
        } else {
            self.service.transfer_max_ms
        };
        let transferred_at = now + self.rng.below(transfer_max + 1) as u64;
        let resync = Resync {
            transferred_at,
            loaded_at: transferred_at + self.rng.below(400) as u64,
        };
        let Some(runtime) = self.runtime(host) else {
            return Ok(());
        };
        match packet {
            Packet::Attach { link } if runtime.has_served && runtime.data.is_complete() => {
                let replica = ReplicaLink {
                    host: from,
                    link,
                    confirmed: None,
                    sent: None,
                };
                runtime.data.replicas.insert(node, replica);
                self.stream(host);
            }
            Packet::Attach { .. } => {}
            Packet::Transfer(attempt, packet) => {
                self.receive_transfer((host, from), attempt, packet)
            }
            Packet::Stream {
                link,
                log,
                history,
                shard_epoch,
            } => {
                let is_own = |up: &Upstream| (up.host, up.link) == (from, link);
                let is_own = runtime.data.upstream.as_ref().is_some_and(is_own);
                let with_context = |reason| format!("at {now} ms, host {host}: {reason}");
                if is_own
                    && runtime
                        .data
                        .apply_stream((&log, &history), may_undo_writes, resync, now)
                        .map_err(with_context)?
                {
                    self.service
                        .synced
                        .extend(shard_epoch.map(|(shard, epoch)| (host, shard, epoch)));
                    let offset = log.len();
                    self.send_packet(host, from, Packet::Confirm { link, offset });
                }
            }
            Packet::Confirm { link, offset } => {
                runtime.data.record_ack(node, link, offset);
                self.acknowledge(host);
            }
        }
        Ok(())
    }
}
