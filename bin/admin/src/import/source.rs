//! The server or cluster that is copied. It receives only read commands.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use almandine_cluster::slot::{Slot, SlotSet};
use almandine_protocol::{Value, peek_argument, write_request};
use anyhow::{Context, Result, bail, ensure};

use super::reader::{Product, Reader, Server};
use super::scan::{Cursor, Scan};
use crate::client::{Address, Connection, Connector, Endpoint, ErrorReply, Fields, Target};
use crate::deployment::Retry;
use crate::loader::Job;

const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// Fits into the socket buffers, so that sending cannot block on a server that waits for its replies to be read.
const WINDOW_BYTES: usize = 32 << 10;
const PROBED_DATABASES: u32 = 256;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Source")]
pub(super) struct SourceFlags {
    /// The server to copy, or any node of the cluster to copy, also as a redis:// or rediss:// URL
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) from: Endpoint,
    /// Copy only these databases [default: all]
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    db: Vec<u32>,
    /// ACL user name
    #[arg(long, value_name = "USER", requires = "from_password")]
    from_user: Option<String>,
    /// Password
    #[arg(
        long,
        value_name = "PASSWORD",
        env = "FROM_REDISCLI_AUTH",
        hide_env_values = true
    )]
    from_password: Option<String>,
    /// Connect with TLS. The other TLS flags imply this
    #[arg(long)]
    from_tls: bool,
    /// Trusted CA certificates [default: those of the system]
    #[arg(long, value_name = "FILE")]
    from_cacert: Option<String>,
    /// Client certificate
    #[arg(long, value_name = "FILE", requires = "from_key")]
    from_cert: Option<String>,
    /// Private key of the client certificate
    #[arg(long, value_name = "FILE", requires = "from_cert")]
    from_key: Option<String>,
    /// Name that the servers' certificates must have
    #[arg(long, value_name = "NAME")]
    from_sni: Option<String>,
}

impl SourceFlags {
    /// Returns the databases to copy, or none if all are copied.
    pub(super) fn chosen(&self) -> Vec<u32> {
        if !self.db.is_empty() {
            return self.db.clone();
        }
        // Many URLs end in /0 without meaning to exclude anything.
        Vec::from_iter(self.from.options.db.filter(|db| *db != 0))
    }

    /// Finds the source's primaries and their databases.
    pub(super) fn discover(&self, connect_timeout: u64, spare_dir: &Path) -> Result<Vec<Shard>> {
        let access = Target {
            node: vec![self.from.clone()],
            user: self.from_user.clone(),
            password: self.from_password.clone(),
            tls: self.from_tls,
            cacert: self.from_cacert.clone(),
            cert: self.from_cert.clone(),
            key: self.from_key.clone(),
            sni: self.from_sni.clone(),
            connect_timeout,
            is_other_server: true,
            ..Target::default()
        };
        let (connector, _) = access.connector_and_database()?;
        let chosen = &self.chosen()[..];
        let mut seed = connector.connect(&connector.seed)?;
        let info = match seed.fields(&["INFO"]) {
            Err(error) if ErrorReply::code_of(&error) == Some("NOAUTH") => {
                bail!(
                    "{} needs a password; set FROM_REDISCLI_AUTH or pass --from-password",
                    connector.seed
                )
            }
            info => info?,
        };
        ensure!(
            info.get("sentinel_masters").is_none(),
            "{} is a Sentinel; give the address of its primary",
            connector.seed
        );
        let primaries = match info.number("cluster_enabled") {
            Some(1) => primaries(&mut seed)?,
            _ => BTreeMap::from([(connector.seed.clone(), Vec::new())]),
        };
        let survey = |(address, mut slots): (Address, Ranges)| {
            let mut connection = connector.connect(&address)?;
            connection.set_timeout(REPLY_TIMEOUT)?;
            let info = connection.fields(&["INFO"])?;
            ensure!(
                info.get("master_link_status") != Some("down"),
                "{address} is a replica that is not in sync"
            );
            let candidates = match chosen {
                _ if !slots.is_empty() => Some(vec![0]),
                [] if is_garnet_with_keyspace(&info) => Some(vec![0]),
                // Garnet allocates each database that is selected.
                [] => (!is_garnet(&info)).then(|| (0..PROBED_DATABASES).collect()),
                _ => Some(chosen.to_vec()),
            };
            let mut databases = databases(&mut connection, candidates)?;
            databases.retain(|db, _| chosen.is_empty() || chosen.contains(db));
            slots.sort_unstable();
            Ok(Shard {
                spare_dir: spare_dir.to_owned(),
                connector: connector.clone(),
                address,
                slots,
                info,
                databases,
            })
        };
        primaries.into_iter().map(survey).collect()
    }
}

type Ranges = Vec<(u16, u16)>;

fn primaries(seed: &mut Connection) -> Result<BTreeMap<Address, Ranges>> {
    let reply = seed.call(&["CLUSTER", "SLOTS"])?;
    let (mut primaries, mut served) = (BTreeMap::<_, Ranges>::new(), Vec::new());
    let add = |range: Value| {
        let [
            Value::Integer(first),
            Value::Integer(last),
            Value::Array(node),
            ..,
        ] = &range.elements()?[..]
        else {
            return None;
        };
        let (first, last) = (u16::try_from(*first).ok()?, u16::try_from(*last).ok()?);
        served.push(Slot::try_from(first).ok()?..=Slot::try_from(last).ok()?);
        let address = format!(
            "{}:{}",
            node.first()?.text().unwrap_or_default(),
            node.get(1)?.integer()?
        );
        primaries
            .entry(Address::announced(&address, seed.address()).ok()?)
            .or_default()
            .push((first, last));
        Some(())
    };
    reply
        .elements()
        .and_then(|ranges| ranges.into_iter().try_for_each(add))
        .context("unexpected reply to CLUSTER SLOTS")?;
    let served: SlotSet = served.into_iter().flat_map(Slot::in_range).collect();
    ensure!(served == SlotSet::full(), "some slots have no primary");
    Ok(primaries)
}

/// Returns the number of keys in each database that has any. `candidates` are probed if INFO does not tell.
fn databases(
    connection: &mut Connection,
    candidates: Option<Vec<u32>>,
) -> Result<BTreeMap<u32, u64>> {
    let keyspace = connection.fields(&["INFO", "keyspace"])?;
    let mut sizes: BTreeMap<_, _> = keyspace
        .numbered("db")
        .filter_map(|(db, fields)| Some((db, fields.number("keys")?)))
        .collect();
    // Not every server fills in that section.
    if sizes.is_empty() {
        let mut candidates = candidates.context(
            "the source does not list its databases; name them with --db, such as --db 0",
        )?;
        candidates.sort_unstable();
        for db in candidates {
            match select(connection, db) {
                Err(error) if ErrorReply::code_of(&error) == Some("ERR") => {
                    break;
                }
                selected => selected?,
            }
            let size = connection
                .call(&["DBSIZE"])?
                .integer()
                .context("unexpected reply to DBSIZE")?;
            sizes.insert(db, size.unsigned_abs());
        }
    }
    sizes.retain(|_, keys| *keys > 0);
    Ok(sizes)
}

pub(super) fn is_garnet(info: &Fields) -> bool {
    info.get("garnet_version").is_some()
}

/// Garnet lists its databases since 2.1, so an empty list means an empty server.
fn is_garnet_with_keyspace(info: &Fields) -> bool {
    let version = info.get("garnet_version").unwrap_or_default();
    version
        .split('.')
        .map_while(|number| number.parse::<u32>().ok())
        .ge([2, 1])
}

/// Connections start in database 0, and some servers reject even SELECT 0.
fn select(connection: &mut Connection, db: u32) -> Result<()> {
    if db != 0 {
        connection.call(&["SELECT", &db.to_string()])?;
    }
    Ok(())
}

/// A standalone source, or one primary of a cluster.
pub(super) struct Shard {
    connector: Connector,
    address: Address,
    slots: Ranges,
    /// The second choice for temporary files.
    spare_dir: PathBuf,
    pub(super) info: Fields,
    pub(super) databases: BTreeMap<u32, u64>,
}

impl Shard {
    /// Changes when a restart, a failover or a slot migration invalidates the shard's SCAN cursors.
    pub(super) fn identity(&self) -> String {
        format!(
            "{} {} {:?}",
            self.address,
            self.info.get("run_id").unwrap_or_default(),
            self.slots
        )
    }

    /// Estimates the memory that its keys take.
    pub(super) fn data_bytes(&self) -> u64 {
        let dataset = self.info.number("used_memory_dataset");
        dataset.or(self.info.number("used_memory")).unwrap_or(0)
    }

    pub(super) fn connect(&self) -> Result<Connection> {
        let mut connection = self.connector.connect(&self.address)?;
        connection.set_timeout(REPLY_TIMEOUT)?;
        Ok(connection)
    }

    /// Starts or resumes the scan of a database.
    pub(super) fn scan(&self, db: u32, cursor: Cursor) -> Result<Scan> {
        let mut connection = self.connect()?;
        select(&mut connection, db)?;
        let link = SourceLink {
            connection,
            may_skip_type: is_garnet(&self.info),
        };
        let mut reader = Reader::new(link, db);
        if is_garnet(&self.info) {
            reader.product = Product::Garnet;
        } else if self.info.get("almandine_version").is_some() {
            reader.product = Product::Almandine;
        }
        Scan::start(
            reader,
            cursor,
            self.databases.get(&db).copied().unwrap_or(0),
            &self.spare_dir,
        )
    }
}

pub(super) fn key_count(shards: &[Shard]) -> u64 {
    shards
        .iter()
        .flat_map(|shard| shard.databases.values().copied())
        .fold(0, u64::saturating_add)
}

pub(super) struct SourceLink {
    pub(super) connection: Connection,
    /// Garnet 2 sends no reply to TYPE for the types of its modules.
    may_skip_type: bool,
}

impl SourceLink {
    /// Garnet counts the members of a hash or sorted set before it writes them, and leaves out those that expire in
    /// between. The reply to an EXISTS therefore marks the end of theirs.
    fn pipeline(&mut self, requests: &[&[u8]]) -> Result<Vec<Value>> {
        let may_be_short =
            |request: &[u8]| matches!(peek_argument(request, 0), Some(b"HGETALL" | b"ZRANGE"));
        let mut replies = Vec::new();
        for run in requests.chunk_by(|a, b| !may_be_short(a) && !may_be_short(b)) {
            if !may_be_short(run[0]) {
                replies.extend(
                    self.connection
                        .pipeline(run.iter().copied(), WINDOW_BYTES)?,
                );
                continue;
            }
            self.connection.send(run[0])?;
            let key = peek_argument(run[0], 1).unwrap_or_default();
            self.connection.request(&[&b"EXISTS"[..], key])?;
            replies.push(self.connection.receive_until_next_reply()?);
        }
        Ok(replies)
    }

    /// Runs TYPE requests. An EXISTS follows each, so an integer in place of the type shows a missing reply.
    fn types(&mut self, jobs: &[Job]) -> Result<Vec<Value>> {
        /// The replies to this many fit into the socket buffers.
        const WINDOW_KEYS: usize = 256;
        let mut replies = Vec::new();
        for jobs in jobs.chunks(WINDOW_KEYS) {
            let mut requests = Vec::new();
            for job in jobs {
                for command in [&b"TYPE"[..], b"EXISTS"] {
                    write_request([command, &job.key].into_iter(), &mut requests);
                }
            }
            self.connection.send(&requests)?;
            for _ in jobs {
                replies.push(match self.connection.receive()? {
                    Value::Integer(_) => Value::bulk("unknown"),
                    kind => self.connection.receive().map(|_| kind)?,
                });
            }
        }
        Ok(replies)
    }
}

impl Server for SourceLink {
    fn run(&mut self, jobs: &[Job]) -> Result<Vec<Value>> {
        let requests = || jobs.iter().flat_map(Job::requests);
        let replies = match self.may_skip_type
            && requests().all(|it| peek_argument(it, 0) == Some(b"TYPE"))
        {
            true => self.types(jobs)?,
            false => self.pipeline(&Vec::from_iter(requests()))?,
        };
        let mut errors = replies
            .iter()
            .filter(|reply| reply.is_error())
            .filter_map(Value::text);
        // These describe the server, not a key.
        if let Some(reply) = errors.find(|reply| Retry::is_transient(reply)) {
            bail!("{} replied: {reply}", self.connection.address());
        }
        Ok(replies)
    }
}
