//! HTTP access control. Health checks are public. Metrics and the console require permission to run INFO. The
//! console shows keys, commands and clients only to a user with further permissions.

use std::net::{IpAddr, SocketAddr};

use almandine_acl::{DEFAULT_USER, User};
use almandine_audit::{Event, Outcome, Record, Via, text};
use almandine_catalog::params::{Params, PasswordHash};
use almandine_engine::node::Node;
use almandine_engine::node::login::Presented;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// The result of authorizing a request for metrics or status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Granted,
    /// The password is missing, or is wrong.
    NeedsPassword,
    /// Protected mode: the request is from another host and no password is set.
    Protected,
}

/// The HTTP user of `http-metrics-password`. It is not in the ACL, so it cannot run commands.
const METRICS_USER: &[u8] = b"metrics";
pub const METRICS_PATH: &str = "/metrics";

/// Authorizes a request for `path`, and records it in the audit log. `header` is the Authorization header.
pub fn access(node: &Node, peer: SocketAddr, path: &'static str, header: Option<&[u8]>) -> Access {
    let (access, record) = decide(node, peer.ip(), path, header);
    node.audit.add(|| Record {
        client: Some(peer.to_string()),
        via: Some(Via::Http),
        command: Some(path),
        ..record
    });
    access
}

fn decide(node: &Node, peer: IpAddr, path: &str, header: Option<&[u8]>) -> (Access, Record) {
    let params = node.params();
    let granted = |record| {
        (
            Access::Granted,
            Record {
                event: Event::Inspection,
                ..record
            },
        )
    };
    let denied = |reason: &str, record| Record {
        event: Event::Denial,
        result: Outcome::Denied,
        reason: Some(reason.to_owned()),
        ..record
    };
    let of_user = |name| Record {
        user: Some(text(name)),
        ..Record::default()
    };
    let basic = header.and_then(parse_basic_auth);
    let presented = match &basic {
        Some((name, password)) => Some(Presented {
            name: Some(name.as_slice()).filter(|name| !name.is_empty()),
            password,
        }),
        None => header
            .and_then(parse_bearer)
            .filter(|it| it.is_token(&params)),
    };
    if path == METRICS_PATH && presented.is_some_and(|it| is_scraper(&params, it)) {
        return granted(of_user(METRICS_USER));
    }
    if node.accounts.acl().allows_anonymous() {
        return match peer.to_canonical().is_loopback() || !params.protected_mode {
            true => granted(of_user(DEFAULT_USER)),
            false => (
                Access::Protected,
                denied("protected-mode", Record::default()),
            ),
        };
    }
    let Some(attempt) = presented.map(|it| node.log_in_at_once(it)) else {
        return (Access::NeedsPassword, denied("noauth", Record::default()));
    };
    let record = attempt.describe(Record::default());
    let names_scraper = presented.is_some_and(|it| it.name == Some(METRICS_USER));
    match attempt.user() {
        None if names_scraper && record.user.is_none() => {
            let reason = if path == METRICS_PATH {
                "wrong-password"
            } else {
                "command"
            };
            (Access::NeedsPassword, denied(reason, of_user(METRICS_USER)))
        }
        Some(user) if may_monitor(user) => granted(record),
        Some(_) => (Access::NeedsPassword, denied("command", record)),
        None => (Access::NeedsPassword, record),
    }
}

fn is_scraper(params: &Params, presented: Presented<'_>) -> bool {
    let password = &params.http_metrics_password;
    !password.is_empty()
        && presented.name == Some(METRICS_USER)
        && PasswordHash::of(password.as_bytes())
            .constant_time_eq(&PasswordHash::of(presented.password))
}

fn parse_bearer(header: &[u8]) -> Option<Presented<'_>> {
    let (scheme, token) = header.split_at_checked("bearer ".len())?;
    scheme
        .eq_ignore_ascii_case(b"bearer ")
        .then_some(Presented {
            name: None,
            password: token.trim_ascii(),
        })
}

/// Returns whether `user` may read the metrics and sign in to the console.
pub(super) fn may_monitor(user: &User) -> bool {
    user.may_call(&[b"info"])
}

/// Parses `Basic` credentials into a username and password.
pub(super) fn parse_basic_auth(credentials: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let at = credentials.iter().position(|byte| *byte == b' ')?;
    let (scheme, rest) = credentials.split_at(at);
    let decoded = STANDARD.decode(rest.trim_ascii()).ok()?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    let (user, password) = decoded.split_at(colon);
    scheme
        .eq_ignore_ascii_case(b"basic")
        .then(|| (user.to_vec(), password[1..].to_vec()))
}

/// Returns whether the Host header is an IP address or one of this node's names. This prevents DNS rebinding, in which
/// a third-party page points its hostname at the node.
pub fn is_allowed_host(host: &str, params: &Params) -> bool {
    let Some(name) = without_port(host) else {
        return false;
    };
    if name.parse::<IpAddr>().is_ok() {
        return true;
    }
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let announced = [
        &params.cluster_announce_hostname,
        &params.cluster_announce_ip,
        &params.replica_announce_ip,
    ];
    let is_announced = announced
        .iter()
        .any(|configured| !configured.is_empty() && configured.eq_ignore_ascii_case(&name));
    name == "localhost"
        || is_announced
        || params
            .http_hosts
            .iter()
            .any(|configured| matches_host(configured, &name))
}

/// Matches a hostname. `*` matches any name and `*.example.com` any subdomain.
fn matches_host(pattern: &str, name: &str) -> bool {
    let pattern = pattern.to_ascii_lowercase();
    match pattern.strip_prefix('*') {
        Some(suffix) => name.ends_with(suffix) && name.len() > suffix.len(),
        None => pattern == name,
    }
}

/// Returns the host part of `name:port`, `name` or `[address]:port`, or `None` if it is malformed.
fn without_port(host: &str) -> Option<&str> {
    let is_port = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if let Some(rest) = host.strip_prefix('[') {
        let (address, port) = rest.split_once(']')?;
        let is_valid = port.is_empty() || port.strip_prefix(':').is_some_and(is_port);
        return is_valid.then_some(address);
    }
    match host.split_once(':') {
        Some((name, port)) => is_port(port).then_some(name),
        None => Some(host),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use almandine_acl::{AclSnapshot, Defaults};
    use almandine_engine::commands::table;

    const REMOTE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 7));
    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn access(params: &Params, acl: &AclSnapshot, peer: IpAddr, header: Option<&[u8]>) -> Access {
        let node = Node::new(params.clone(), table::index(), 0).with_users(acl.clone());
        decide(&node, peer, "/", header).0
    }

    #[test]
    fn protected_mode_rejects_remote_requests() {
        let mut params = Params::default();
        let acl = AclSnapshot::new(&params, table::index());
        assert_eq!(access(&params, &acl, LOOPBACK, None), Access::Granted);
        assert_eq!(access(&params, &acl, REMOTE, None), Access::Protected);
        params.protected_mode = false;
        assert_eq!(access(&params, &acl, REMOTE, None), Access::Granted);
    }

    #[test]
    fn accepts_password_with_or_without_username() {
        let mut params = Params::default();
        params
            .set("requirepass", &[b"se:cret"])
            .expect("password is valid");
        let mut acl = AclSnapshot::new(&params, table::index());
        for (name, rules) in [
            (&b"monitor"[..], [&b"on"[..], b">p", b"+info", b"~app:*"]),
            (b"app", [b"on", b">p", b"~*", b"+@read"]),
        ] {
            let defaults = Defaults {
                commands: table::index(),
                all_channels: false,
                implicit_access: false,
            };
            let created = acl.set_user(name, rules.into_iter(), defaults);
            created.expect("rules are valid");
        }
        let with_header = |text: &str| access(&params, &acl, REMOTE, Some(text.as_bytes()));
        let with_basic = |text: &str| with_header(&format!("Basic {}", STANDARD.encode(text)));
        assert_eq!(access(&params, &acl, LOOPBACK, None), Access::NeedsPassword);
        assert_eq!(with_basic("monitor:p"), Access::Granted);
        assert_eq!(with_basic("app:p"), Access::NeedsPassword);
        assert_eq!(with_basic("default:se:cret"), Access::Granted);
        assert_eq!(with_basic(":se:cret"), Access::Granted);
        for wrong in ["default:secret", "other:se:cret", "se:cret", "", ":"] {
            assert_eq!(with_basic(wrong), Access::NeedsPassword, "{wrong}");
        }
        for wrong in ["", "Basic", "Basic !", "Bearer c2U6Y3JldA==", "Basic  "] {
            assert_eq!(with_header(wrong), Access::NeedsPassword, "{wrong}");
        }
    }

    #[test]
    fn allows_only_addresses_and_configured_hosts() {
        let params = Params {
            cluster_announce_hostname: "Node-1.example.com".into(),
            http_hosts: vec!["db.internal".into(), "*.svc.cluster.local".into()],
            ..Params::default()
        };
        for allowed in [
            "127.0.0.1",
            "10.0.0.5:9121",
            "[::1]:9121",
            "[fe80::1]",
            "localhost:1",
            "LOCALHOST.",
            "node-1.example.com:9121",
            "db.internal",
            "almandine-0.almandine.prod.svc.cluster.local:9121",
        ] {
            assert!(is_allowed_host(allowed, &params), "{allowed}");
        }
        for other in [
            "",
            "evil.example",
            "localhost.evil.example",
            "127.0.0.1.evil.example:9121",
            "svc.cluster.local",
            ".svc.cluster.local",
            "[::1",
            "[::1]x",
            "localhost:x",
            "xdb.internal",
        ] {
            assert!(!is_allowed_host(other, &params), "{other}");
        }
        let all = Params {
            http_hosts: vec!["*".into()],
            ..Params::default()
        };
        assert!(is_allowed_host("evil.example", &all) && !is_allowed_host("", &all));
    }
}
