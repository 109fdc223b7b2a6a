//! Cluster startup: opens the metadata store, recovers the state machine and binds the bus sockets.

use std::collections::VecDeque;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, io};

use almandine_catalog::params::Params;
use almandine_cluster::id::NodeId;
use almandine_cluster::machine::{Effect, Event, Machine, NodeOptions};
use almandine_cluster::record::Records;
use almandine_cluster::topology::{Kind, Layout, Settings};
use almandine_cluster::version::ClusterVersion;
use almandine_engine::cluster::ClusterView;
use almandine_engine::cluster::announced;
use almandine_storage::formats::disk;
use almandine_storage::formats::meta_store::{self, MetaStore};
use tracing::{info, warn};

use super::clean_stop::CleanStop;
use super::key_file::{self, KeyFile};
use super::removed_file::{FileState, OnRemovedFile, export_stamp, is_missing};
use super::{cluster_view, nodes_conf_import};
use crate::actors::listener;
use crate::actors::meta_store::messages::EXPORT_STAMP_KEY;

/// The cluster state of a node that has not contacted any peer yet.
#[derive(Debug)]
pub struct Membership {
    pub(super) meta_store: MetaStore,
    pub(super) machine: Machine,
    /// The state machine's initial effects.
    pub(super) effects: Vec<Effect>,
    pub(super) sockets: Vec<TcpListener>,
    /// The cluster version that the node announces.
    pub(super) version: ClusterVersion,
    pub(crate) clean_stop: Option<CleanStop>,
    pub(super) key_file: Option<KeyFile>,
}

impl Membership {
    /// Binds the bus and recovers the state machine from the metadata store, or creates a single-node cluster. Returns
    /// `None` for a standalone node. `seed` seeds the state machine's RNG.
    ///
    /// # Errors
    /// Fails if the metadata store is locked, corrupt or inconsistent with the parameters, or a socket cannot be bound.
    pub fn open(
        params: &Params,
        seed: u64,
        on_removed: OnRemovedFile,
    ) -> Result<Option<Membership>, String> {
        if !params.runs_raft() {
            return Ok(None);
        }
        let sockets = listener::bind_all(params, params.bus_port())?;
        let (mut membership, file_state) = Membership::recover(params, seed)?;
        let file = &params.cluster_config_file;
        match (file_state, on_removed) {
            (FileState::Removed, OnRemovedFile::Reset) => {
                info!(%file, "cluster-config-file was removed; resetting the node, as Redis does");
                drop(membership);
                set_aside(&meta_store_dir(params))?;
                (membership, _) = Membership::recover(params, seed)?;
            }
            (FileState::Removed | FileState::Missing, _) => warn!(
                %file,
                "cluster-config-file is missing; the node keeps its identity and writes the file again. To reset the node, \
                 start it once with --clean-cluster-config"
            ),
            (FileState::Recorded | FileState::Unrecorded, _) => {}
        }
        membership.sockets = sockets;
        membership.adopt_clean_stop(params);
        let key_path = key_file::path(params);
        membership.key_file = KeyFile::read(&key_path).map_err(|error| {
            format!(
                "cannot read {}: {error}. If you remove the file, the node joins its peers with the password",
                key_path.display()
            )
        })?;
        membership.verify_mode(params)?;
        let machine = &membership.machine;
        info!(
            node = %machine.identity().node,
            cluster = %machine.identity().cluster,
            starts = machine.identity().incarnation,
            epoch = machine.topology().current_epoch,
            members = machine.topology().members().len(),
            "Opened the cluster state"
        );
        Ok(Some(membership))
    }

    /// Reads the record of a clean stop, and passes it on in case this start ends before the node has loaded its files.
    fn adopt_clean_stop(&mut self, params: &Params) {
        let identity = self.machine.identity();
        let (node, start) = (identity.node, identity.incarnation);
        self.clean_stop = CleanStop::read(params, node, start);
        if let Some(record) = &self.clean_stop
            && let Err(error) = record.write(params, node, start)
        {
            warn!(%error, "Cannot renew the record of the last clean stop");
        }
    }

    /// Recovers the state from a copy, which it makes in the empty directory `scratch`. Binds no socket and changes
    /// nothing in `dir`.
    ///
    /// # Errors
    /// Fails if the state is unreadable or corrupt.
    pub fn open_copy(params: &Params, scratch: &str, seed: u64) -> Result<Membership, String> {
        let original = config_file(params);
        let name = original.file_name().unwrap_or_default();
        let copy = Params {
            dir: scratch.to_owned(),
            // A path could lead out of `scratch`, back to the original.
            cluster_config_file: name.to_string_lossy().into_owned(),
            ..params.clone()
        };
        meta_store::copy(&meta_store_dir(params), &meta_store_dir(&copy))
            .map_err(|error| describe(&error))?;
        if let Err(error) = fs::copy(&original, config_file(&copy))
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(format!("{}: {error}", original.display()));
        }
        Membership::recover(&copy, seed)
            .map(|(membership, _)| membership)
            .map_err(|reason| reason.replace(scratch, &disk::parent(&original).to_string_lossy()))
    }

    fn recover(params: &Params, seed: u64) -> Result<(Self, FileState), String> {
        let dir = meta_store_dir(params);
        if params.clean_cluster_config {
            set_aside(&dir)?;
        }
        let mut meta_store = MetaStore::open(&dir).map_err(|error| describe(&error))?;
        let records = meta_store.load().map_err(|error| describe(&error))?;
        let ((machine, effects), file_state) = match records.is_empty() {
            true => (initialize(params, seed)?, FileState::Unrecorded),
            false => {
                let recovered = Machine::recover(&records, announced::address(params), seed);
                let (mut machine, effects) = recovered.map_err(|error| error.to_string())?;
                let effects = persist_initial_writes(&mut machine, effects, &mut meta_store)
                    .map_err(|error| describe(&error))?;
                let file_state = check_config_file(params, &machine, &records, &mut meta_store)?;
                ((machine, effects), file_state)
            }
        };
        let membership = Membership {
            meta_store,
            machine,
            effects,
            sockets: Vec::new(),
            version: ClusterVersion::SUPPORTED,
            clean_stop: None,
            key_file: None,
        };
        Ok((membership, file_state))
    }

    /// Makes a simulated node act on the bus like a release that supports only `version`. It announces that version, uses
    /// no newer feature, and cannot decode newer frames.
    ///
    /// # Errors
    /// Fails, as that release would, if the log has a newer entry.
    pub fn limited_to(self, version: ClusterVersion) -> Result<Membership, String> {
        let needed = self.machine.topology().version();
        if needed > version {
            return Err(format!("the Raft log needs cluster version {needed}"));
        }
        Ok(Membership { version, ..self })
    }

    /// Checks that the node is configured as the kind of member that it was.
    ///
    /// # Errors
    /// Fails if `cluster-enabled`, `replication-group` or `witness` has changed.
    pub fn verify_mode(&self, params: &Params) -> Result<(), String> {
        let machine = &self.machine;
        if machine.identity().group.as_deref() != group(params) {
            let previous = match &machine.identity().group {
                Some(group) => format!("the replication group '{group}'"),
                None => "a cluster".to_owned(),
            };
            return Err(format!(
                "this node was a member of {previous}: start it with the same configuration, or with --clean-cluster-config to reset its membership"
            ));
        }
        if (machine.identity().kind == Kind::Witness) != params.witness {
            return Err(format!(
                "'witness' is now {}, but this node joined its cluster with the opposite setting: restore the setting, or start it with --clean-cluster-config",
                if params.witness { "yes" } else { "no" }
            ));
        }
        Ok(())
    }

    /// Returns the node's replication group, or `None` in cluster mode.
    pub fn group(&self) -> Option<&str> {
        self.machine.identity().group.as_deref()
    }

    /// Describes the state in one line.
    pub fn summary(&self) -> String {
        let topology = self.machine.topology();
        let (epoch, members) = (topology.current_epoch, topology.members().len());
        match self.is_new() {
            true => format!("new node, members: {members}"),
            false => format!(
                "node {}, epoch: {epoch}, members: {members}",
                self.machine.identity().node
            ),
        }
    }

    /// Returns whether this is the node's first start.
    pub fn is_new(&self) -> bool {
        self.machine.identity().incarnation == 1
    }

    /// Returns the cluster-wide settings that the node had when it stopped.
    pub fn settings(&self) -> &Settings {
        self.machine.topology().settings()
    }

    /// Returns the cluster view of the recovered state.
    pub fn cluster_view(&self, params: &Params) -> ClusterView {
        let topology = Arc::new(self.machine.topology().clone());
        cluster_view::build(&self.machine, topology, params, &Default::default())
    }
}

/// Moves another server's file aside, and returns the state of this node's.
fn check_config_file(
    params: &Params,
    machine: &Machine,
    records: &Records,
    meta_store: &mut MetaStore,
) -> Result<FileState, String> {
    let (path, incarnation) = (config_file(params), machine.identity().incarnation);
    let found = FileState::of(&path, records, incarnation);
    nodes_conf_import::set_aside_unless_newer(&path, machine.logged_epoch(), &timestamp())?;
    // Renew the export stamp, because this run may end before its first export.
    if found == FileState::Recorded && !is_missing(&path) {
        let renewed = (
            EXPORT_STAMP_KEY.to_vec(),
            Some(export_stamp(&path, incarnation)),
        );
        meta_store
            .commit(&[renewed])
            .map_err(|error| describe(&error))?;
    }
    Ok(found)
}

/// Persists the state machine's initial writes synchronously and returns the remaining effects.
///
/// Until these writes are durable, a recovered state machine shows only the topology of its last Raft snapshot, which
/// may list just the founding node. It then applies the rest of the log, so call this before reading the topology.
fn persist_initial_writes(
    machine: &mut Machine,
    effects: Vec<Effect>,
    meta_store: &mut MetaStore,
) -> Result<Vec<Effect>, meta_store::MetaStoreError> {
    let (mut effects, mut remaining) = (VecDeque::from(effects), Vec::new());
    while let Some(effect) = effects.pop_front() {
        match effect {
            Effect::Persist { number, writes, .. } => {
                meta_store.commit(&writes)?;
                effects.extend(machine.handle(Event::Persisted { number }));
            }
            other => remaining.push(other),
        }
    }
    Ok(remaining)
}

/// Creates the state machine for an empty metadata store, by importing `nodes.conf` or creating a single-node cluster.
fn initialize(params: &Params, seed: u64) -> Result<(Machine, Vec<Effect>), String> {
    let options = NodeOptions {
        node: new_node_id().map_err(|error| format!("cannot generate a node ID: {error}"))?,
        kind: match params.witness {
            true => Kind::Witness,
            false => Kind::Data,
        },
        address: announced::address(params),
        group: group(params).map(str::to_owned),
        layout: layout(params),
        has_seeds: !params.cluster_seeds.is_empty(),
        seed,
    };
    let file = config_file(params);
    if params.clean_cluster_config {
        nodes_conf_import::set_aside(&file, &timestamp())?;
        return Ok(Machine::create(options));
    }
    match nodes_conf_import::import(&file)? {
        Some(_) if params.is_in_group() => Err(format!(
            "{} belongs to a cluster node: a member of a replication group needs a separate directory",
            file.display()
        )),
        Some(_) if params.witness => Err(format!(
            "{} belongs to a data node: a witness needs a separate directory",
            file.display()
        )),
        Some(mut conf) => {
            super::names::resolve_entries(&mut conf)
                .map_err(|reason| format!("{}: {reason}", file.display()))?;
            Machine::adopt(conf, options).map_err(|reason| format!("{}: {reason}", file.display()))
        }
        None => Ok(Machine::create(options)),
    }
}

/// Returns the configured replication group, or `None` in cluster mode.
fn group(params: &Params) -> Option<&str> {
    params
        .is_in_group()
        .then_some(params.replication_group.as_str())
}

/// Returns the intended size of a cluster that forms automatically, or `None` if it is built with CLUSTER commands.
fn layout(params: &Params) -> Option<Layout> {
    let layout = Layout {
        primaries: params.cluster_primaries,
        replicas: params.cluster_replicas,
    };
    (layout.primaries > 0).then_some(layout)
}

/// Returns the path of `cluster-config-file`.
pub(super) fn config_file(params: &Params) -> PathBuf {
    Path::new(&params.dir).join(&params.cluster_config_file)
}

/// Returns the directory of the metadata store, next to `cluster-config-file`.
fn meta_store_dir(params: &Params) -> PathBuf {
    config_file(params).with_extension("db")
}

fn timestamp() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    // In milliseconds, because a script may reset a node twice within a second.
    now.unwrap_or_default().as_millis().to_string()
}

fn set_aside(dir: &Path) -> Result<(), String> {
    let moved = meta_store::archive(dir, &timestamp()).map_err(|error| describe(&error))?;
    if let Some(moved) = moved {
        let moved = moved.display();
        info!(%moved, "Moved the old cluster state aside; starting as a new node");
    }
    Ok(())
}

/// Formats an error with its source.
fn describe(error: &meta_store::MetaStoreError) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

fn new_node_id() -> Result<NodeId, io::Error> {
    let mut bytes = [0; 20];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(NodeId::new(bytes))
}
