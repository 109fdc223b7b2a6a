//! Authentication on the Sentinel port. Client libraries send no password, the Sentinel password or the data port's
//! password, and most offer no choice, so both passwords are accepted. Without `sentinel-password`, the commands that
//! those libraries need are open to all clients, and every other one requires the data port's password.

use almandine_acl::DEFAULT_USER;
use almandine_audit::{Event, Outcome, Record, text};
use almandine_catalog::params::Params;
use almandine_catalog::{Args, Command, Flags, Handlers};
use almandine_engine::execution::Requests;
use almandine_engine::node::login::{Attempt, Presented};
use almandine_protocol::{Batch, Limits, Parser, write_request};

use super::{Port, PortClient};

/// The commands with which client libraries connect, find the nodes and follow a failover. By default most of them send
/// the data port's password only to data nodes. A container stands for all its subcommands.
const DISCOVERY: [&str; 29] = [
    "auth",
    "client|caching",
    "client|getname",
    "client|id",
    "client|reply",
    "client|setinfo",
    "client|setname",
    "client|tracking",
    "command",
    "echo",
    "hello",
    "info",
    "ping",
    "psubscribe",
    "punsubscribe",
    "quit",
    "role",
    "select",
    "sentinel|get-master-addr-by-name",
    "sentinel|get-primary-addr-by-name",
    "sentinel|master",
    "sentinel|masters",
    "sentinel|primaries",
    "sentinel|primary",
    "sentinel|replicas",
    "sentinel|sentinels",
    "sentinel|slaves",
    "subscribe",
    "unsubscribe",
];

impl PortClient {
    /// Whether the node has a password, and the client has not logged in.
    pub(super) fn is_anonymous(&self) -> bool {
        !self.is_trusted && self.user.is_none()
    }

    pub(super) fn may_run(&self, command: &Command<impl Handlers>) -> bool {
        if command.flags.contains(Flags::ADMIN) {
            return self.is_trusted;
        }
        let name = command.name;
        let container = name.split_once('|').map_or(name, |it| it.0);
        !self.is_anonymous() || DISCOVERY.contains(&name) || DISCOVERY.contains(&container)
    }
}

/// Derives the port's parameters from those of the data node.
pub(super) fn port_params(data: &Params) -> Params {
    Params {
        port: data.sentinel_port,
        requirepass: data.sentinel_password.clone(),
        bind: data.bind.clone(),
        timeout: data.timeout,
        hz: data.hz,
        redis_version: data.redis_version,
        maxclients: data.maxclients,
        protected_mode: data.protected_mode,
        client_output_buffer_limit: data.client_output_buffer_limit,
        latency_tracking: false,
        databases: 1,
        threads: 1,
        ..Params::default()
    }
}

/// Returns the argument range of the AUTH command, or of the AUTH option of HELLO.
fn credentials(args: Args<'_>) -> Option<(usize, usize)> {
    if args.is(0, "auth") {
        return Some((0, args.len()));
    }
    let mut i = 2;
    while args.is(0, "hello") && i < args.len() {
        match () {
            () if args.is(i, "auth") && i + 2 < args.len() => return Some((i, i + 3)),
            () if args.is(i, "setname") => i += 2,
            () => i += 1,
        }
    }
    None
}

fn login_command(args: Args<'_>) -> &'static str {
    if args.is(0, "auth") { "auth" } else { "hello" }
}

pub(super) fn has_credentials(args: Args<'_>) -> bool {
    credentials(args).is_some()
}

impl Port {
    /// Picks up changes to the data node's parameters.
    pub(super) fn refresh_params(&mut self) {
        if self.data_node.params_changed(&self.params) {
            self.params = self.data_node.params();
            let params = port_params(&self.params);
            self.node.accounts.set_default_password(&params);
            self.node.publish(params);
        }
    }

    /// Runs AUTH, or HELLO with AUTH. Tries the Sentinel password first and keeps its error if the data credentials do
    /// not match either.
    pub(super) fn authenticate(
        &mut self,
        requests: Requests<'_>,
        client: &mut PortClient,
        out: &mut Vec<u8>,
    ) {
        let (args, start) = (requests.args(0), out.len());
        let attempt = self.try_data_login(args);
        let token = client.session.client.profile().token.clone();
        self.run_shared(requests, &mut client.session, out);
        // The port's engine accepts any password if it has none. That must not lift the deadline of a token.
        client.session.client.profile().token = token;
        let is_refused = out.get(start) == Some(&b'-');
        let port_acl = self.node.accounts.acl();
        let has_port_password = !is_refused && !port_acl.allows_anonymous();
        let attempt = attempt.filter(|_| !has_port_password);
        self.record_login(args, attempt.as_ref(), is_refused, client);
        let data_user = attempt.as_ref().and_then(Attempt::user);
        if has_port_password || data_user.is_some() {
            client.is_trusted = data_user.is_none_or(|user| user.may_call(&[b"failover"]));
            client.user = Some(text(data_user.map_or(DEFAULT_USER, |user| &user.name)));
            client.session.client.profile().token =
                attempt.as_ref().and_then(Attempt::token).cloned();
        }
        if !is_refused || data_user.is_none() {
            return;
        }
        if let Some(user) = port_acl.user(DEFAULT_USER) {
            client.session.login.set_user(user.clone());
        }
        out.truncate(start);
        match credentials(args) {
            // Run HELLO again without its AUTH option.
            Some((first, end)) if first > 0 => {
                let rest = args.from(0).take(first).chain(args.from(end));
                self.run_again(rest.collect(), client, out);
            }
            _ => out.extend_from_slice(b"+OK\r\n"),
        }
    }

    /// Tries the credentials on the data node, unless that node requires no password.
    fn try_data_login(&self, args: Args<'_>) -> Option<Attempt> {
        let presented = Presented::in_request(login_command(args), args)?;
        let is_open = self.data_node.accounts.acl().allows_anonymous();
        (!is_open).then(|| self.data_node.log_in_at_once(presented))
    }

    /// `attempt` is `None` if the Sentinel password has decided the login.
    fn record_login(
        &self,
        args: Args<'_>,
        attempt: Option<&Attempt>,
        is_refused: bool,
        client: &PortClient,
    ) {
        let record = Record {
            event: Event::Login,
            user: Some(text(DEFAULT_USER)),
            command: Some(login_command(args)),
            method: Some("sentinel-password"),
            result: if is_refused {
                Outcome::Denied
            } else {
                Outcome::Ok
            },
            ..client.audit_record()
        };
        self.data_node.audit.add(|| match attempt {
            Some(attempt) => attempt.describe(record),
            None => record,
        });
    }

    fn run_again(&mut self, words: Vec<&[u8]>, client: &mut PortClient, out: &mut Vec<u8>) {
        let (mut buffer, mut batch) = (Vec::new(), Batch::default());
        write_request(words.into_iter(), &mut buffer);
        // Parsing should succeed: the words come from a request that was just parsed.
        let parsed = Parser::default().parse(&buffer, &Limits::default(), &mut batch);
        if parsed.is_ok() && !batch.requests.is_empty() {
            let requests = Requests {
                buffer: &buffer,
                batch: &batch,
            };
            self.run_shared(requests, &mut client.session, out);
        }
    }
}
