//! Moves a session between owners: reports its changes to the entry node, and rebuilds it from that node's copy.

use std::sync::Arc;

use almandine_acl::{Context, DEFAULT_USER, Login, User};
use almandine_catalog::OwnedRequest;
use almandine_catalog::channels::Kind;
use almandine_catalog::params::{CertificateUser, PasswordHash};
use almandine_cluster::replication_ids::History;
use almandine_forwarding::recent::{start_of_shard, switch_history};
use almandine_forwarding::state::SubscriptionChange;
use almandine_forwarding::state::{
    Changes, Credentials, Options, Queue, Restore, Subscription, Tracker, TransactionChange,
};
use almandine_forwarding::wire::{self, Attach, ByteBuf, Extras, Position};
use almandine_protocol::{Batch, Limits, Parser, Reply, Version, write_request};

use crate::clients::forwarded::{Forwarded, Reported};
use crate::clients::session::{Session, TrackingMode, Transaction};
use crate::clients::{Client, Mailbox};
use crate::commands::table;
use crate::execution::requests::dispatch::queue;
use crate::execution::{Core, Requests};
use crate::registries::tracking;
use crate::scripting::scripts::parse_digest;

pub(super) fn forwarded(session: &mut Session) -> &mut Forwarded {
    session
        .forwarded
        .as_mut()
        .expect("the session was created by `attach_forwarded`")
}

impl Core {
    /// Creates and registers a session. Returns `None` if this node would not accept the client on its own port.
    pub fn attach_forwarded(
        &mut self,
        attach: Attach,
        mailbox: Box<dyn Mailbox>,
    ) -> Option<Session> {
        let Attach {
            mut identity,
            written,
            heard,
            quiet_from,
        } = attach;
        let key = identity.key;
        // Only a node that has proved its own certificate can vouch for that of a client.
        if !self.params.tls_cluster || self.params.tls_auth_clients_user == CertificateUser::Off {
            identity.tls.iter_mut().for_each(Vec::clear);
        }
        let has_certificate = identity.tls.iter().any(|names| !names.is_empty());
        let client = Arc::new(Client::forwarded(identity, mailbox));
        let accounts = &self.node.accounts;
        let is_protected =
            self.params.protected_mode && accounts.acl().allows_anonymous() && !client.is_local();
        if is_protected
            || client.id <= self.node.clients.last_id()
            || self.node.clients.get(client.id).is_some()
        {
            return None;
        }
        self.node.clients.add(client.clone());
        let mut session = Session::new(client, Login::new(accounts));
        session.authenticate_by_certificate(accounts);
        let journal = &self.node.journal;
        let kept = |position: Position| {
            if position == start_of_shard() {
                return Some(0);
            }
            journal.history().common_offset(
                journal.offset(),
                &History::new(position.history),
                position.offset,
            )
        };
        // Durable mode has shown no client what a failover loses.
        let is_durable = self.consistency.is_durable_primary;
        session.last_write_offset = written.and_then(kept).unwrap_or(0);
        session.forwarded = Some(Box::new(Forwarded {
            key,
            reported: Reported::default(),
            watch: None,
            subscription_changes: Vec::new(),
            resume: None,
            heard: heard.map(|position| kept(position).unwrap_or(journal.offset())),
            // A lost part of the stream matters only if the session may have had a message from it.
            has_heard_lost_writes: heard.is_some_and(|it| {
                let last_message = quiet_from.unwrap_or(it.offset);
                kept(it).is_none_or(|kept| kept < last_message && !is_durable)
            }),
            has_certificate,
            is_refused: false,
            scripts: Vec::new(),
            drops_indexes: false,
            is_from_source: heard.is_some_and(|position| position.history == switch_history()),
            has_lost_write: written
                .is_some_and(|position| position.offset > session.last_write_offset),
        }));
        Some(session)
    }
}

/// Returns how the session differs from the entry node's copy.
pub(super) fn changes(core: &Core, session: &Session) -> Option<Box<Changes>> {
    let Forwarded {
        reported,
        watch,
        subscription_changes,
        ..
    } = session.forwarded.as_deref()?;
    let profile = session.client.profile();
    let options = Options {
        db: session.db,
        is_resp3: session.version == Version::Resp3,
        name: profile.name.clone(),
        lib_name: profile.lib_name.clone(),
        lib_ver: profile.lib_ver.clone(),
        replies: session.replies,
        no_touch: session.no_touch,
        no_evict: session.no_evict,
        is_readonly: session.is_readonly,
        is_monitor: profile.is_monitor,
        tracking: session.tracking,
        tracker: core
            .registries
            .tracking
            .get(session.id())
            .map(|tracker| Tracker {
                redirect: tracker.redirect,
                no_loop: tracker.no_loop,
                prefixes: tracker.prefixes.iter().cloned().collect(),
            }),
        field_sets: session.field_sets.clone(),
        watch: *watch,
    };
    let is_reset = subscription_changes.contains(&SubscriptionChange::Cleared);
    let credentials = match (profile.password, &profile.token) {
        (_, Some(login)) => Some(Credentials::Token {
            user: profile.user.clone(),
            login: login.clone(),
        }),
        (Some(hash), None) => Some(Credentials::Password {
            user: profile.user.clone(),
            sha256: hash.to_string(),
        }),
        (None, None) => is_reset.then_some(Credentials::Anonymous),
    };
    let transaction = match (&session.transaction, reported.queued) {
        (None, _) => reported
            .is_in_transaction
            .then_some(TransactionChange::Ended),
        (Some(transaction), None) => Some(TransactionChange::Started(encode_queue(transaction, 0))),
        (Some(transaction), Some(known)) => Some(TransactionChange::Extended(encode_queue(
            transaction,
            known,
        ))),
    };
    let changes = Changes {
        options: Some(options).filter(|options| *options != reported.options),
        credentials: credentials.filter(|credentials| *credentials != reported.credentials),
        transaction,
        subscriptions: subscription_changes.clone(),
    };
    (changes != Changes::default()).then(|| Box::new(changes))
}

fn encode_queue(transaction: &Transaction, first: usize) -> Queue {
    let mut requests = Vec::new();
    for queued in &transaction.queued[first..] {
        write_request(queued.request.args().from(0), &mut requests);
    }
    Queue {
        requests,
        is_aborted: transaction.aborted,
    }
}

/// Records that the entry node will receive `changes`.
pub(super) fn mark_reported(session: &mut Session, changes: Option<&Changes>) {
    let queued = session
        .transaction
        .as_ref()
        .map(|transaction| transaction.queued.len());
    let Forwarded {
        reported,
        subscription_changes,
        ..
    } = forwarded(session);
    *subscription_changes = Vec::new();
    reported.queued = queued;
    reported.is_in_transaction = queued.is_some();
    if let Some(options) = changes.and_then(|changes| changes.options.as_ref()) {
        reported.options.clone_from(options);
    }
    if let Some(credentials) = changes.and_then(|changes| changes.credentials.as_ref()) {
        reported.credentials.clone_from(credentials);
    }
}

/// Gives the session the state that comes with a batch. Returns `None` if this node cannot, so that the client must
/// reconnect.
pub(super) fn adopt(core: &mut Core, session: &mut Session, extras: &mut Extras) -> Option<()> {
    let login = extras.supplement.as_ref().map(|it| it.login);
    let login = login.unwrap_or_default();
    if let Some(state) = extras.restore.take() {
        restore(core, session, state, login)?;
    }
    if login != wire::Login::Unknown && !session.login.is_authenticated() {
        let state = forwarded(session);
        let was_anonymous =
            state.reported.credentials == Credentials::Initial && !state.has_certificate;
        let user = find_user(core, session, DEFAULT_USER, login, |user| user.is_nopass);
        session.login.set_user(user.filter(|_| was_anonymous)?);
    }
    let Some(supplement) = &mut extras.supplement else {
        return Some(());
    };
    for change in std::mem::take(&mut supplement.subscriptions) {
        change_subscription(core, session, &change)?;
    }
    let has_script = |digest: &ByteBuf| {
        parse_digest(digest).is_some_and(|digest| core.scripting.scripts.contains(&digest))
    };
    let has_required_scripts = supplement.required_scripts.iter().all(has_script);
    forwarded(session).scripts.append(&mut supplement.scripts);
    has_required_scripts.then_some(())
}

/// Caches the scripts that the client has sent to other owners. The entry node does not know whether those accepted them.
pub(super) fn cache_scripts(core: &mut Core, session: &mut Session) {
    for source in std::mem::take(&mut forwarded(session).scripts) {
        let senders: [&[&[u8]]; 3] = [
            &[b"eval", b"", b"0"],
            &[b"eval_ro", b"", b"0"],
            &[b"script", b"load", b""],
        ];
        if senders.iter().any(|words| is_allowed(session, words)) {
            // A script that does not compile was not cached there either.
            let _ = core.scripting.scripts.add(&source, false);
        }
    }
}

/// Unlike [`require_permission`], this logs no denial.
fn is_allowed(session: &Session, words: &[&[u8]]) -> bool {
    let request = OwnedRequest::new(words.iter().copied());
    let args = request.args();
    let permits = |id| {
        let request = almandine_acl::Request {
            id,
            args,
            db: session.db,
            db_count: session.db + 1,
        };
        session.login.user().check(&request).is_ok()
    };
    session.login.is_authenticated()
        && table::index()
            .resolve_with_original_names(args)
            .is_ok_and(permits)
}

fn restore(
    core: &mut Core,
    session: &mut Session,
    restore: Restore,
    login: wire::Login,
) -> Option<()> {
    let Restore {
        options,
        credentials,
        transaction,
        subscriptions,
    } = restore;
    if credentials != forwarded(session).reported.credentials {
        log_in(core, session, &credentials, login)?;
        forwarded(session).reported.credentials = credentials;
    }
    session.transaction = None;
    restore_options(core, session, &options)?;
    restore_feeds(core, session, &options)?;
    forwarded(session).reported.options = options;
    if let Some(subscriptions) = subscriptions {
        restore_subscriptions(core, session, &subscriptions)?;
    }
    if let Some(transaction) = transaction {
        restore_transaction(session, &transaction)?;
    }
    mark_reported(session, None);
    Some(())
}

fn log_in(
    core: &mut Core,
    session: &mut Session,
    credentials: &Credentials,
    login: wire::Login,
) -> Option<()> {
    session.login = Login::new(&core.node.accounts);
    let (user, password, token) = match credentials {
        Credentials::Initial | Credentials::Anonymous => (None, None, None),
        Credentials::Password { user, sha256 } => {
            let hash = PasswordHash::from_hex(sha256.as_bytes())?;
            let found = find_user(core, session, user, login, |it| it.accepts_password(&hash))?;
            (Some(found), Some(hash), None)
        }
        // An earlier owner has verified the token, so a failover needs neither the issuer nor its keys.
        Credentials::Token { user, login: token } => {
            let found = find_user(core, session, user, login, |it| {
                it.has_token_rule(&token.rule)
            });
            let found = found.filter(|_| core.params.accepts_tokens())?;
            (Some(found), None, Some(token.clone()))
        }
    };
    let mut profile = session.client.profile();
    profile.user = user.as_ref().map_or(DEFAULT_USER, |it| &it.name).to_vec();
    (profile.password, profile.token) = (password, token);
    if let Some(user) = user {
        session.login.set_user(user);
    }
    Some(())
}

/// Returns the user `name` if it `accepts` the client. For a login that was held, it is enough that it once did.
fn find_user(
    core: &mut Core,
    session: &Session,
    name: &[u8],
    login: wire::Login,
    accepts: impl Fn(&User) -> bool,
) -> Option<Arc<User>> {
    let acl = core.node.accounts.acl();
    let current = acl.user(name).filter(|it| it.is_enabled && accepts(it));
    if current.is_some() || login != wire::Login::Held {
        return current.cloned();
    }
    let former = &mut core.forwarding.former_users;
    former.refresh(&core.node.accounts, core.keyspace.now_ms);
    former.find(&acl, name, session.client.created_ms, accepts)
}

fn restore_options(core: &mut Core, session: &mut Session, options: &Options) -> Option<()> {
    session.db = Some(options.db).filter(|&db| db < core.keyspace.dbs.count())?;
    let version = if options.is_resp3 {
        Version::Resp3
    } else {
        Version::Resp2
    };
    if std::mem::replace(&mut session.version, version) != version {
        let mut pubsub = core.registries.pubsub.borrow_mut();
        pubsub.set_version(session.id(), version);
    }
    session.replies = options.replies;
    session.no_touch = options.no_touch;
    session.no_evict = options.no_evict;
    session.is_readonly = options.is_readonly;
    session.tracking = options.tracking;
    session.field_sets.clone_from(&options.field_sets);
    if std::mem::replace(&mut forwarded(session).watch, options.watch) != options.watch {
        core.registries.watches.unwatch(session.id());
        session.set_watched(usize::from(options.watch.is_some()), 0);
        if options.watch.is_some() {
            core.registries.watches.invalidate(session.id());
        }
    }
    let mut profile = session.client.profile();
    profile.db = options.db;
    profile.resp = session.version.number();
    profile.name.clone_from(&options.name);
    profile.lib_name.clone_from(&options.lib_name);
    profile.lib_ver.clone_from(&options.lib_ver);
    profile.no_touch = options.no_touch;
    profile.no_evict = options.no_evict;
    profile.is_readonly = options.is_readonly;
    Some(())
}

/// Restores MONITOR and CLIENT TRACKING.
fn restore_feeds(core: &mut Core, session: &mut Session, options: &Options) -> Option<()> {
    core.registries.outgoing.monitors.remove(session.id());
    session.client.profile().is_monitor = options.is_monitor;
    if options.is_monitor {
        require_permission(core, session, &[b"monitor"])?;
        core.registries.outgoing.monitors.add(&session.client);
    }
    let known = &forwarded(session).reported.options.tracker;
    if options.tracker == *known {
        return Some(());
    }
    // Disabling could forget the keys that the client has read.
    let has_prefixes = known
        .as_ref()
        .is_some_and(|tracker| !tracker.prefixes.is_empty());
    if has_prefixes || options.tracker.is_none() {
        core.registries.tracking.disable(session.id());
    }
    if let Some(Tracker {
        redirect,
        no_loop,
        prefixes,
    }) = options.tracker.clone()
    {
        require_permission(core, session, &[b"client", b"tracking", b"on"])?;
        let broadcast = options.tracking == TrackingMode::Broadcast;
        let registries = &mut core.registries;
        registries.tracking.enable(
            &session.client,
            tracking::Options {
                redirect,
                broadcast,
                no_loop,
                prefixes,
            },
        );
        core.keyspace.changes.watched = true;
        // The entry node can reach only its own client.
        if redirect.is_some() && forwarded(session).heard.is_some() {
            registries.tracking.flush_client(
                session.id(),
                &core.node.clients,
                &mut registries.outgoing,
            );
        }
    }
    Some(())
}

fn change_subscription(
    core: &mut Core,
    session: &mut Session,
    change: &SubscriptionChange,
) -> Option<()> {
    let client = session.id();
    match change {
        SubscriptionChange::Added(subscription) => {
            let (kind, name) = subscription.parts();
            let command = match kind {
                Kind::Channel => "subscribe",
                Kind::Pattern => "psubscribe",
                Kind::Shard => "ssubscribe",
            };
            require_permission(core, session, &[command.as_bytes(), name])?;
            let (user, mut pubsub) = (session.login.user(), core.registries.pubsub.borrow_mut());
            pubsub.subscribe(&session.client, user, session.version, kind, name);
        }
        SubscriptionChange::Removed(subscription) => {
            let (kind, name) = subscription.parts();
            let mut pubsub = core.registries.pubsub.borrow_mut();
            pubsub.unsubscribe(client, kind, name);
        }
        SubscriptionChange::Cleared => core.registries.pubsub.borrow_mut().drop_client(client),
    }
    let counts = core.registries.pubsub.borrow().counts(client);
    session.subscriptions = counts.iter().sum();
    session.client.profile().subscriptions = counts;
    Some(())
}

fn restore_subscriptions(
    core: &mut Core,
    session: &mut Session,
    subscriptions: &[Subscription],
) -> Option<()> {
    let missed = missed_messages(core, session, subscriptions)?;
    change_subscription(core, session, &SubscriptionChange::Cleared)?;
    for subscription in subscriptions.iter().cloned() {
        change_subscription(core, session, &SubscriptionChange::Added(subscription))?;
    }
    if !missed.is_empty() {
        core.consistency.observe_dataset();
        core.registries.outgoing.push(&session.client, &missed);
    }
    Some(())
}

/// Encodes what was published since the session left its last owner. Returns `None` if some of that is unknown, or may
/// be published again. A disconnect is the only way to report it.
fn missed_messages(
    core: &Core,
    session: &Session,
    subscriptions: &[Subscription],
) -> Option<Vec<u8>> {
    let state = session.forwarded.as_deref()?;
    let mut missed = Vec::new();
    let Some(heard) = state.heard else {
        return Some(missed);
    };
    let mut reply = Reply::new(&mut missed, session.version);
    let invalidations = Subscription::new(Kind::Channel, tracking::CHANNEL);
    if subscriptions.iter().any(|it| *it != invalidations) {
        let (messages, from) = match state.is_from_source {
            true => (core.registries.since_switch.as_ref()?, 0),
            false if state.has_heard_lost_writes => return None,
            false => (&core.registries.recent, heard),
        };
        let lacks_events = !core.params.notify_keyspace_events.is_empty()
            && subscriptions.iter().any(Subscription::may_match_events);
        if lacks_events || !messages.is_complete(from) {
            return None;
        }
        messages.replay(from, subscriptions, &mut reply);
    }
    // The clients that redirect to it may have returned first, and their invalidations had no receiver.
    if subscriptions.contains(&invalidations) {
        tracking::start_invalidation(&mut reply);
        reply.null();
    }
    Some(missed)
}

fn require_permission(core: &Core, session: &mut Session, words: &[&[u8]]) -> Option<()> {
    let request = OwnedRequest::new(words.iter().copied());
    let id = table::index()
        .resolve_with_original_names(request.args())
        .ok()?;
    core.authorizer()
        .recheck(id, request.args(), session, Context::TopLevel)
        .ok()
}

/// EXEC checks the permissions again.
fn restore_transaction(session: &mut Session, transaction: &Queue) -> Option<()> {
    let buffer = &transaction.requests;
    let mut batch = Batch::default();
    Parser::default()
        .parse(
            buffer,
            &Limits {
                batch: usize::MAX,
                ..Limits::STREAM
            },
            &mut batch,
        )
        .ok()?;
    session.transaction = Some(Transaction {
        aborted: transaction.is_aborted,
        ..Transaction::default()
    });
    let requests = Requests {
        buffer,
        batch: &batch,
    };
    for args in (0..requests.len()).map(|i| requests.args(i)) {
        let (id, command) = table::resolve_entry(args).ok()?;
        almandine_catalog::index::check_arity(command, args.len()).ok()?;
        queue(session, id, args);
    }
    Some(())
}
