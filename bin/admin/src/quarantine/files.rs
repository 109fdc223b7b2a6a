//! Finds the quarantine files of both sites, and downloads them.

use std::fmt;
use std::io::{self, Read};

use almandine_cluster::replication_ids::{History, Id};
use almandine_protocol::{Value, decode};
use anyhow::{Context, Result, anyhow, ensure};
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::client::{Address, Connection, Connector, ErrorReply, Fields, Target};
use crate::deployment::{Deployment, Mode, Node};

pub(super) struct Sites {
    pub(super) connector: Connector,
    deployments: Vec<Deployment>,
    /// The oldest comes first.
    pub(super) files: Vec<File>,
    /// The nodes or the site whose files are unknown, each with the reason.
    gaps: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct File {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) node: Address,
    /// The role of the node's site, if there are two.
    pub(super) site: Option<String>,
    pub(super) kind: Kind,
    pub(super) time_ms: u64,
    pub(super) bytes: u64,
    /// The ID of a file that has all these writes too.
    pub(super) covered_by: Option<String>,
    #[serde(skip)]
    history: History,
    #[serde(skip)]
    offsets: (u64, u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Writes,
    /// The keys that a node had in the slots of other shards.
    Keys,
    Snapshot,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Writes => "writes",
            Kind::Keys => "keys",
            Kind::Snapshot => "snapshot",
        })
    }
}

/// A file, or the states of its keys before or after its writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Contents,
    Before,
    After,
}

impl Part {
    fn word(self) -> Option<&'static str> {
        match self {
            Part::Contents => None,
            Part::Before => Some("before"),
            Part::After => Some("after"),
        }
    }

    pub(super) fn name_of(self, file: &File) -> String {
        let words = [file.name.as_str()].into_iter().chain(self.word());
        Vec::from_iter(words).join(".")
    }
}

impl Sites {
    pub(super) fn find(target: &Target) -> Result<Sites> {
        let connector = target.connector()?;
        let own = Deployment::survey(&connector, &connector.seed)?;
        ensure!(
            own.mode != Mode::Standalone,
            "this is a standalone node; read the directory `quarantine` in its `dir`"
        );
        let (mut files, mut gaps) = (Vec::new(), Vec::new());
        let other =
            other_site(&connector, &own).map_err(|it| gaps.push(format!("the other site: {it:#}")));
        let deployments = Vec::from_iter([own].into_iter().chain(other.ok().flatten()));
        for node in deployments.iter().flat_map(|it| &it.nodes) {
            match list(&connector, node) {
                Ok(found) => files.extend(found),
                Err(error) if ErrorReply::is_denial(&error) => {
                    return Err(error.context("quarantine files need an administrator's rights"));
                }
                Err(error) => gaps.push(format!("{node}: {error:#}")),
            }
        }
        files.sort_by(|a: &File, b| (a.time_ms, &a.name).cmp(&(b.time_ms, &b.name)));
        for at in 0..files.len() {
            let rank = |at: usize| (files[at].offsets.1 - files[at].offsets.0, at);
            let covering = (0..files.len()).filter(|&it| files[it].covers(&files[at]));
            let widest = covering.max_by_key(|&it| rank(it)).filter(|&it| it != at);
            files[at].covered_by = widest.map(|it| files[it].id.clone());
        }
        Ok(Sites {
            connector,
            deployments,
            files,
            gaps,
        })
    }

    /// Fails if files may be missing.
    pub(super) fn require_complete(&self) -> Result<()> {
        ensure!(
            self.gaps.is_empty(),
            "cannot list the files of\n  {}",
            self.gaps.join("\n  ")
        );
        Ok(())
    }

    /// Returns the deployment that accepts writes.
    pub(super) fn active(&self) -> Result<&Deployment> {
        let newest = self.deployments.iter().filter(|it| it.standby().is_none());
        let newest = newest.max_by_key(|it| it.site().map(|site| site.epoch));
        let active = newest.with_context(|| {
            let gaps = self.gaps.iter().map(|gap| format!("\n  {gap}"));
            format!(
                "found no active Almandine site to compare the keys with; until there is one, only `list`, `export` and `drop` work{}",
                gaps.collect::<String>()
            )
        })?;
        active.check_all_slots_served()?;
        Ok(active)
    }
}

/// Looks for the other site at the addresses that the nodes use, and at the other ones that the operator has given.
fn other_site(connector: &Connector, own: &Deployment) -> Result<Option<Deployment>> {
    if own
        .site()
        .is_none_or(|site| site.peer_kind() != "almandine")
    {
        return Ok(None);
    }
    let peers = own
        .nodes
        .iter()
        .filter_map(|node| Address::announced(node.get("site_peer")?, &node.address).ok());
    let given = connector.given_nodes().skip(1).cloned();
    let mut addresses = Vec::from_iter(given.chain(peers));
    addresses.dedup();
    let mut failure = anyhow!("its address is unknown");
    for address in addresses {
        match Deployment::discover(connector, &address) {
            Ok(it) if it.nodes.iter().any(|node| own.by_id(&node.id).is_some()) => {}
            Ok(it) if it.site().is_some() => return Ok(Some(it)),
            Ok(_) => failure = anyhow!("{address} has ended the pairing"),
            Err(error) if ErrorReply::is_denial(&error) => {
                failure = error.context("use a user that has the same password at both sites");
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn list(connector: &Connector, node: &Node) -> Result<Vec<File>> {
    node.info.as_ref().map_err(|reason| anyhow!("{reason}"))?;
    let mut connection = connector.connect(&node.address)?;
    let reply = connection.call(&["CLUSTER", "QUARANTINE", "LIST"])?;
    let mut files = Vec::new();
    for entry in reply.elements().unwrap_or_default() {
        let mut file = File::of(node, &entry).context("its list of files is not understood")?;
        // A file whose states are missing or unreadable is still listed.
        if let Ok(Some(page)) = read_page(&mut connection, &file.name, Part::After, 0)
            && let Some(history) = parse_header(&page)
        {
            file.history = history;
        }
        files.push(file);
    }
    Ok(files)
}

fn parse_header(page: &[u8]) -> Option<History> {
    let (request, _) = decode(page).ok()??;
    Some(History::parse(&request.elements()?.pop()?.text()?).ok()?.0)
}

impl File {
    fn of(node: &Node, entry: &Value) -> Option<File> {
        let fields = Fields::from_pairs(entry.clone());
        let number = |name| {
            crate::client::field(entry, name)?
                .integer()?
                .try_into()
                .ok()
        };
        let (name, offsets) = (fields.get("file")?, (number("from")?, number("to")?));
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
        (name.bytes().all(is_plain) && offsets.0 <= offsets.1).then_some(())?;
        Some(File {
            id: Sha256::digest(name)[..4]
                .iter()
                .map(|it| format!("{it:02x}"))
                .collect(),
            name: name.to_owned(),
            node: node.address.clone(),
            site: node
                .get("site_role")
                .filter(|it| *it != "detached")
                .map(str::to_owned),
            kind: match name.ends_with(".rdb") {
                true => Kind::Snapshot,
                false if offsets.0 == offsets.1 => Kind::Keys,
                false => Kind::Writes,
            },
            time_ms: number("time")?,
            bytes: number("bytes")?,
            covered_by: None,
            history: History::new(fields.get("term")?.parse().ok()?),
            offsets,
        })
    }

    fn covers(&self, other: &File) -> bool {
        let common = self
            .history
            .common_offset(self.offsets.1, &other.history, other.offsets.1);
        self.kind == Kind::Writes
            && other.fork().is_some()
            && self.offsets.0 <= other.offsets.0
            && common >= Some(other.offsets.1)
    }

    /// Returns the last position that the stream of this file shares with its primary's, if it has one.
    pub(super) fn fork(&self) -> Option<(Id, u64)> {
        let from = self.offsets.0;
        let has_fork = self.kind == Kind::Writes || (self.kind == Kind::Snapshot && from > 0);
        has_fork.then(|| (self.history.id_of_last_write(from), from))
    }

    /// Whether every deletion among the writes is known to be a client's.
    pub(super) fn omits_removals(&self) -> bool {
        let (from, to) = self.offsets;
        let mut start = 0;
        self.history.id_spans(to).all(|(id, end)| {
            let has_writes = std::mem::replace(&mut start, end).max(from) < end.min(to);
            id.is_marked() || !has_writes
        })
    }

    pub(super) fn parts(&self) -> &'static [Part] {
        match self.kind {
            Kind::Writes => &[Part::Contents, Part::Before, Part::After],
            Kind::Keys | Kind::Snapshot => &[Part::Contents],
        }
    }
}

fn read_page(
    connection: &mut Connection,
    name: &str,
    part: Part,
    offset: u64,
) -> Result<Option<Vec<u8>>> {
    let offset = offset.to_string();
    let mut request = vec!["CLUSTER", "QUARANTINE", "READ", name, &offset];
    request.extend(part.word());
    match connection.call(&request)? {
        Value::Bulk(bytes) => Ok(Some(bytes)),
        _ => Ok(None),
    }
}

/// Reads a file from its node, one page at a time.
pub(super) struct Download {
    connection: Connection,
    name: String,
    part: Part,
    offset: u64,
    page: io::Cursor<Vec<u8>>,
}

impl Download {
    /// Returns `None` if the file lacks this part.
    pub(super) fn open(connector: &Connector, file: &File, part: Part) -> Result<Option<Download>> {
        let mut connection = connector.connect(&file.node)?;
        let page = read_page(&mut connection, &file.name, part, 0)?;
        Ok(page.map(|page| Download {
            connection,
            name: file.name.clone(),
            part,
            offset: page.len() as u64,
            page: io::Cursor::new(page),
        }))
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.page.position() == self.page.get_ref().len() as u64 {
            let page = read_page(&mut self.connection, &self.name, self.part, self.offset);
            let page = page.and_then(|it| it.context("the file has been deleted"));
            let page = page.map_err(|error| io::Error::other(format!("{error:#}")))?;
            self.offset += page.len() as u64;
            self.page = io::Cursor::new(page);
        }
        self.page.read(buffer)
    }
}
