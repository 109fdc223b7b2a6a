//! HTTP access control. Health checks are public. Metrics, names and the slow log require the same permissions as the
//! corresponding commands.

use std::net::IpAddr;

use almandine_catalog::params::Params;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::acl::{AclSnapshot, DEFAULT_USER};

/// The result of authorizing a request for metrics or status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Granted,
    /// The password is missing, or is wrong.
    NeedsPassword,
    /// Protected mode: the request is from another host and no password is set.
    Protected,
}

/// Commands that a user must be allowed to run to get access.
const CALLS: [&[&[u8]]; 2] = [&[b"info"], &[b"slowlog", b"get"]];

/// Authorizes a request. `credentials` is the Authorization header; an empty username means the default user.
pub fn access(
    params: &Params,
    users: &AclSnapshot,
    peer: IpAddr,
    credentials: Option<&[u8]>,
) -> Access {
    if users.is_open() {
        let is_near = peer.to_canonical().is_loopback() || !params.protected_mode;
        return if is_near {
            Access::Granted
        } else {
            Access::Protected
        };
    }
    let user = credentials.and_then(basic).and_then(|(name, password)| {
        let name = match name.as_slice() {
            [] => DEFAULT_USER,
            name => name,
        };
        users.log_in(name, &password)
    });
    match user.is_some_and(|user| CALLS.iter().all(|call| user.may_call(call))) {
        true => Access::Granted,
        false => Access::NeedsPassword,
    }
}

/// Parses `Basic` credentials into a username and password.
fn basic(credentials: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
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
pub fn is_our_name(host: &str, params: &Params) -> bool {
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
        .any(|own| !own.is_empty() && own.eq_ignore_ascii_case(&name));
    name == "localhost" || is_announced || params.http_hosts.iter().any(|own| fits(own, &name))
}

/// Matches a hostname. `*` matches any name and `*.example.com` any subdomain.
fn fits(pattern: &str, name: &str) -> bool {
    let pattern = pattern.to_ascii_lowercase();
    match pattern.strip_prefix('*') {
        Some(end) => name.ends_with(end) && name.len() > end.len(),
        None => pattern == name,
    }
}

/// Returns the host part of `name:port`, `name` or `[address]:port`, or `None` if it is malformed.
fn without_port(host: &str) -> Option<&str> {
    let is_port = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if let Some(rest) = host.strip_prefix('[') {
        let (address, port) = rest.split_once(']')?;
        let is_good = port.is_empty() || port.strip_prefix(':').is_some_and(is_port);
        return is_good.then_some(address);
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
    use crate::acl::Defaults;
    use crate::commands::table;

    const FAR: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 7));
    const NEAR: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    #[test]
    fn without_a_password_others_see_nothing_while_the_node_is_protected() {
        let mut params = Params::default();
        let users = AclSnapshot::new(&params, table::index());
        assert_eq!(access(&params, &users, NEAR, None), Access::Granted);
        assert_eq!(access(&params, &users, FAR, None), Access::Protected);
        params.protected_mode = false;
        assert_eq!(access(&params, &users, FAR, None), Access::Granted);
    }

    #[test]
    fn the_password_opens_with_or_without_the_name_of_the_user() {
        let mut params = Params::default();
        params
            .set("requirepass", &[b"se:cret"])
            .expect("a password");
        let mut users = AclSnapshot::new(&params, table::index());
        for (name, rules) in [
            (
                &b"monitor"[..],
                [&b"on"[..], b">p", b"+info", b"+slowlog|get"],
            ),
            (b"app", [b"on", b">p", b"~*", b"+@read"]),
        ] {
            let defaults = Defaults {
                commands: table::index(),
                all_channels: false,
            };
            let made = users.set_user(name, rules.into_iter(), defaults);
            made.expect("a user");
        }
        let ask = |text: &str| access(&params, &users, FAR, Some(text.as_bytes()));
        let with = |text: &str| ask(&format!("Basic {}", STANDARD.encode(text)));
        assert_eq!(access(&params, &users, NEAR, None), Access::NeedsPassword);
        assert_eq!(with("monitor:p"), Access::Granted);
        assert_eq!(with("app:p"), Access::NeedsPassword);
        assert_eq!(with("default:se:cret"), Access::Granted);
        assert_eq!(with(":se:cret"), Access::Granted);
        for wrong in ["default:secret", "other:se:cret", "se:cret", "", ":"] {
            assert_eq!(with(wrong), Access::NeedsPassword, "{wrong}");
        }
        for wrong in ["", "Basic", "Basic !", "Bearer c2U6Y3JldA==", "Basic  "] {
            assert_eq!(ask(wrong), Access::NeedsPassword, "{wrong}");
        }
    }

    #[test]
    fn addresses_and_names_of_the_node_are_ours_and_no_others() {
        let params = Params {
            cluster_announce_hostname: "Node-1.example.com".into(),
            http_hosts: vec!["db.internal".into(), "*.svc.cluster.local".into()],
            ..Params::default()
        };
        for ours in [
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
            assert!(is_our_name(ours, &params), "{ours}");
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
            assert!(!is_our_name(other, &params), "{other}");
        }
        let all = Params {
            http_hosts: vec!["*".into()],
            ..Params::default()
        };
        assert!(is_our_name("evil.example", &all) && !is_our_name("", &all));
    }
}
