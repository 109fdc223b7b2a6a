//! INFO health: the defects that the last rehearsal found, and those that need none to be seen.

use std::sync::atomic::Ordering;
use std::time::Duration;

use almandine_audit::AuditLog;
use almandine_cluster::view::Verdict;
use almandine_health::defect::{Defect, DefectKind};
use almandine_health::{DiskVitals, Fitness};
use almandine_journal::replication::LinkState;

use super::Shared;
use super::fields::{Fields, Figure};
use crate::cluster::{ClusterView, announced};
use crate::node::Node;

/// Bounds the report of a node that is cut off from a large cluster.
const DEFECTS_MAX: usize = 16;
/// The text of a defect is truncated to this many characters.
const TEXT_MAX: usize = 400;

#[derive(Debug, Clone)]
pub struct Health {
    pub rehearsals: u64,
    pub defects: Vec<Defect>,
    /// When the first certificate expires, as time since the Unix epoch.
    pub certificate_expiry: Option<Duration>,
    pub disk: Option<DiskVitals>,
    pub fence_obstacle: Option<String>,
    /// `None` unless the node is the replica of a member, and may be promoted automatically.
    pub is_primary_compared: Option<bool>,
    /// `None` without another site.
    pub is_site_compared: Option<bool>,
    /// See [`NodeHealth`](almandine_health::NodeHealth).
    pub successor: Option<Fitness>,
    pub standby: Option<Fitness>,
    /// Empty without an audit log.
    pub audit_counters: Vec<Figure>,
    /// Empty without token login.
    pub token_gauges: Vec<Figure>,
}

impl Health {
    pub fn collect(shared: Shared<'_>, now_ms: i64) -> Health {
        let (node, latest) = (shared.node, shared.node.rehearsals.latest());
        let mut defects = Vec::from_iter(certificate(node, now_ms));
        if node.indexes.is_rebuilding.load(Ordering::Relaxed) {
            let text = "is rebuilding its search indexes";
            defects.push(Defect::new(DefectKind::Indexes, text));
        }
        if let Some(view) = shared.cluster_view {
            defects.extend(source(node, view).into_iter().chain(successor(node, view)));
        }
        defects.extend(security(shared, now_ms));
        defects.extend(latest.defects.iter().cloned());
        // Without keys, the node already has a defect that explains the refusals.
        if node.tokens.key_count() > 0 {
            let text = node.token_logins.defect(now_ms);
            defects.extend(text.map(|it| Defect::new(DefectKind::Tokens, it)));
        }
        for defect in &mut defects {
            defect.text = field_text(&defect.text);
        }
        let view = shared.cluster_view;
        // A witness has no shard.
        let primary = view.and_then(|it| it.shard_id().and(it.primary()));
        let is_compared = primary.is_none() || latest.compared_with == primary;
        let is_replica = view.map_or(node.replication.is_replica(), |_| primary.is_some());
        let successor = is_replica.then(|| {
            let harmful = defects.iter().filter(|it| it.kind.impairs_reporter());
            Fitness::new(harmful.take(DEFECTS_MAX), is_compared)
        });
        let is_at_standby = view.and_then(ClusterView::is_primary_at_standby);
        let standby = is_at_standby.map(|is_at_standby| {
            let harmful = (defects.iter()).filter(|it| it.kind.rules_out_standby(is_at_standby));
            Fitness::new(harmful.take(DEFECTS_MAX), latest.has_compared_sites)
        });
        defects.truncate(DEFECTS_MAX);
        let validity = node.tls.current().and_then(|it| it.first_to_expire);
        Health {
            rehearsals: latest.number,
            defects,
            certificate_expiry: validity.map(|it| it.not_after),
            disk: node.rehearsals.disk(),
            fence_obstacle: latest.fence_obstacle.as_deref().map(field_text),
            is_primary_compared: (primary.is_some() && announced::is_promotable(shared.params))
                .then_some(is_compared),
            successor,
            standby,
            is_site_compared: (shared.cluster_view.and_then(|it| it.topology.site()))
                .map(|_| latest.has_compared_sites),
            audit_counters: node.audit.log.iter().flat_map(audit_counters).collect(),
            token_gauges: Vec::from_iter(shared.params.accepts_tokens().then(|| Figure {
                name: "token_keys",
                help: "Signing keys of the token issuer that the node has.",
                value: node.tokens.key_count() as u64,
            })),
        }
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        out.number("rehearsals", self.rehearsals);
        if let Some(expiry) = self.certificate_expiry {
            out.number("certificate_expiry_time", expiry.as_secs());
        }
        if let Some(disk) = self.disk {
            out.numbers(&[
                ("disk_total_bytes", disk.total),
                ("disk_free_bytes", disk.free),
                ("disk_needed_bytes", disk.needed),
                ("disk_shortfall_bytes", disk.shortfall),
            ]);
        }
        if let Some(obstacle) = &self.fence_obstacle {
            out.text("site_fence_obstacle", obstacle);
        }
        if let Some(is_compared) = self.is_primary_compared {
            out.number("primary_compared", is_compared.into());
        }
        if let Some(is_compared) = self.is_site_compared {
            out.number("site_compared", is_compared.into());
        }
        for figure in self.audit_counters.iter().chain(&self.token_gauges) {
            out.number(figure.name, figure.value);
        }
        out.number("defects", self.defects.len() as u64);
        for (number, defect) in self.defects.iter().enumerate() {
            let peer = defect.peer.map(|it| it.to_hex()).unwrap_or_default();
            let kind = defect.kind.name();
            out.text(
                &format!("defect{number}"),
                &format!("kind={kind},peer={peer}"),
            );
            out.text(&format!("defect{number}_text"), &defect.text);
        }
    }
}

fn audit_counters(log: &AuditLog) -> [Figure; 2] {
    let counts = log.counts();
    [
        Figure {
            name: "audit_records_written",
            help: "Records written to the audit log.",
            value: counts.written,
        },
        Figure {
            name: "audit_records_dropped",
            help: "Records that an output of the audit log lacks.",
            value: counts.dropped,
        },
    ]
}

/// Client libraries split an INFO value that has a comma or an equals sign.
pub(super) fn field_text(text: &str) -> String {
    let safe = text.chars().take(TEXT_MAX).map(|it| match it {
        ',' => ';',
        _ if it == '=' || it.is_control() => ' ',
        _ => it,
    });
    safe.collect()
}

fn certificate(node: &Node, now_ms: i64) -> Option<Defect> {
    let (credentials, now) = (
        node.tls.current()?,
        Duration::from_millis(now_ms.unsigned_abs()),
    );
    let overdue = credentials.first_to_expire.filter(|it| it.is_overdue(now));
    let text = match overdue.map(|it| it.not_after.checked_sub(now)) {
        _ if credentials.is_server_only => {
            "has a certificate that does not allow client authentication".to_owned()
        }
        Some(Some(left)) => format!(
            "has a certificate that expires in {} min",
            left.as_secs().div_ceil(60)
        ),
        Some(None) => "has a certificate that has expired".to_owned(),
        None => return None,
    };
    Some(Defect::new(DefectKind::Certificate, text))
}

fn security(shared: Shared<'_>, now_ms: i64) -> impl Iterator<Item = Defect> {
    const RECENT_MS: i64 = 60_000;
    let log = shared.node.audit.log.as_ref();
    let last_loss_ms = log.and_then(|it| it.counts().last_loss_ms);
    let faults = [
        (
            shared.params.accepts_tokens() && shared.node.tokens.key_count() == 0,
            "has no keys of the token issuer, and refuses all tokens",
        ),
        (
            last_loss_ms.is_some_and(|at| now_ms - at < RECENT_MS),
            "has dropped audit records in the last minute",
        ),
    ];
    let present = faults.into_iter().filter(|(applies, _)| *applies);
    present.map(|(_, text)| Defect::new(DefectKind::Security, text))
}

fn source(node: &Node, view: &ClusterView) -> Option<Defect> {
    // The `site_*` fields report a standby's link, which REPLICAOF cannot repair.
    if view.topology.site().is_some() {
        return None;
    }
    let source = node.replication.upstream().filter(|it| {
        let is_linked = matches!(it.state, LinkState::Connected | LinkState::Sync);
        view.replicates_external() && !is_linked && !it.is_refused
    })?;
    let text = format!("has no link to its source {}:{}", source.host, source.port);
    Some(Defect::new(DefectKind::Source, text))
}

fn successor(node: &Node, view: &ClusterView) -> Option<Defect> {
    let topology = &view.topology;
    let shard = topology.member(view.myself)?.shard;
    // Fewer members never fail over by themselves.
    if !topology.is_primary(view.myself) || !view.serves_keys() || topology.members().len() < 3 {
        return None;
    }
    let detector = node.cluster.as_ref()?.detector.get();
    let declines = |node| {
        let peer = detector.peers.get(&node);
        peer.is_some_and(|it| it.declines_promotion && it.verdict == Verdict::Reachable)
    };
    let all_decline = topology
        .replicas(shard)
        .map(|(node, _)| declines(node))
        .min()?;
    all_decline.then(|| Defect::new(DefectKind::Successor, "has no replica that may be promoted"))
}
