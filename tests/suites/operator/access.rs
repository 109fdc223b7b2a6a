//! Connection settings from the environment, failures to connect, and the manual's users and configuration.

use std::fs;

use almandine_probe::free_port;
use almandine_tests::authority::CertificateAuthority;
use almandine_tests::process::{Directory, Output, Tool};

use crate::fixture::{
    assert_refused, call, path, port, run, start_cluster, start_group, start_node,
};

fn run_with(variables: &str, line: &str) -> Output {
    let mut words = line.split(' ');
    let tool = Tool::almandine().args(words.next());
    let tool = tool.args(["--connect-timeout", "20"]).args(words);
    tool.with_environment(variables).run(b"")
}

#[test]
fn variables_replace_the_connection_flags_and_flags_override_them() {
    let (authority, dir) = (CertificateAuthority::new(), Directory::new());
    let (node, address) = authority.node(&[]);
    call(&node, &["ACL", "SETUSER", "ops", "on", ">1", "~*", "+@all"]);
    call(&node, &["ACL", "SETUSER", "other", "on", ">2", "+@all"]);
    fs::write(dir.path("password"), "1\n").expect("write the file");
    let variables = format!(
        "ALMANDINECLI_NODE={address} ALMANDINECLI_USER=ops ALMANDINECLI_PASSWORD_FILE={} \
         ALMANDINECLI_CACERT={} ALMANDINECLI_CERT={} ALMANDINECLI_KEY={}",
        path(&dir, "password"),
        authority.path("ca.crt"),
        authority.path("client.crt"),
        authority.path("client.key")
    );
    let user = |more: &str, flags: &str| {
        run_with(
            &format!("{variables}{more}"),
            &format!("cli {flags}ACL WHOAMI"),
        )
        .success()
    };
    assert_eq!(user("", ""), "ops\n");
    assert_eq!(user("", "--user other -a 2 "), "other\n");
    let url = format!(" ALMANDINECLI_NODE=redis://other:2@{address}");
    assert_eq!(user(&url, ""), "other\n");
    assert_eq!(user(&url, "--user ops -a 1 "), "ops\n");
    let flag = format!("-p {} ", address.port());
    assert_eq!(user(" ALMANDINECLI_NODE=:x", &flag), "ops\n");
    run_with(&variables, "status").success();

    // The source has neither TLS nor that user.
    let source = start_node(&[]);
    call(&source, &["SET", "k", "v"]);
    let checkpoint = path(&dir, "checkpoint");
    let import = format!("import --from {} --checkpoint {checkpoint}", port(&source));
    run_with(&variables, &import).success();
    assert_eq!(call(&node, &["DBSIZE"]).integer(), Some(1));

    let check = Tool::almandine().args(["--check-config"]);
    let output = check.with_environment(&variables).run(b"");
    assert!(output.succeeded() && !format!("{output:?}").contains("ALMANDINECLI"));
}

#[test]
fn an_invalid_variable_is_named() {
    let closed = free_port().expect("a free port");
    for variable in ["NODE=:x", "USER=ops", "TLS=maybe", "CERT=client.crt"] {
        let variables = format!("ALMANDINECLI_NODE={closed} ALMANDINECLI_{variable}");
        let (name, _) = variable.split_once('=').expect("a name");
        let output = run_with(&variables, "cli PING");
        assert!(
            output.err.contains(&format!("ALMANDINECLI_{name}")),
            "{output:?}"
        );
    }
}

#[test]
fn a_failure_to_connect_names_the_cause_for_every_address() {
    let authority = CertificateAuthority::new();
    let (mut node, address) = authority.node(&[]);
    node.allow_warning("Error accepting a client connection");
    let (tls, ca) = (address.port(), authority.path("ca.crt"));
    assert_refused(tls, "status", "pass --tls or --cacert");
    assert_refused(
        tls,
        &format!("status --cacert {ca}"),
        "pass --cert and --key",
    );
    let import = format!("import --from {tls}");
    assert_refused(port(&node), &import, "pass --from-tls or --from-cacert");

    let closed = free_port().expect("a free port");
    for subcommand in ["status", "cli"] {
        let err = run(tls, &format!("{subcommand} -n {closed}")).err;
        assert!(
            err.contains(&format!("cannot connect to 127.0.0.1:{closed}")),
            "{err}"
        );
        assert!(
            err.contains(&address.to_string()) && err.contains("--tls"),
            "{err}"
        );
    }
}

#[test]
fn the_monitor_user_of_the_manual_can_run_status() {
    let rule = |page| {
        let text = fs::read_to_string(format!("../docs/guides/{page}.md")).expect("read the page");
        let line = text.lines().find(|it| it.starts_with("user monitor "));
        line.expect("the user").replace("user ", "ACL SETUSER ")
    };
    assert_eq!(rule("users"), rule("production"));
    for nodes in [start_group(3, &[]), start_cluster(1, 2, &[])] {
        for node in nodes.running() {
            nodes.call_ok(node, &rule("users"));
        }
        run(
            nodes.port(0),
            "status --wait 60 --user monitor -a change-me-4",
        )
        .success();
    }
}

#[test]
fn the_production_configuration_of_the_manual_is_valid() {
    let (authority, dir) = (CertificateAuthority::new(), Directory::new());
    let page = fs::read_to_string("../docs/guides/production.md").expect("read the page");
    let page = page
        .replace("/etc/almandine/tls/node", &authority.path("server"))
        .replace("/etc/almandine/tls/ca", &authority.path("ca"))
        .replace("/etc/almandine/", &path(&dir, ""))
        .replace("/var/log/almandine", &path(&dir, ""))
        .replace("/var/lib/almandine", &path(&dir, ""));
    let blocks = page.split("```conf\n").skip(1);
    let contents = blocks.filter_map(|it| it.split("```").next()).take(2);
    let names = [
        "node.conf",
        "users.acl",
        "replica-password",
        "cluster-secret",
        "metrics-password",
    ];
    for (name, text) in names
        .into_iter()
        .zip(contents.chain(["one", "two", "three"]))
    {
        fs::write(dir.path(name), text).expect("write the file");
    }
    let check = Tool::almandine().args(["check", &path(&dir, "node.conf")]);
    let output = check.with_environment("LANG=C").run(b"");
    assert!(
        output.succeeded() && !format!("{output:?}").contains("warning"),
        "{output:?}"
    );
}
