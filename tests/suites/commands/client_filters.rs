//! Generated combinations of the filters of CLIENT LIST and CLIENT KILL have the same effect as on Valkey.

use almandine_storage::Rng;
use almandine_tests::process::{Server, ServerBuilder, ServerProcess, TestNode, wait_until};
use almandine_tests::resp::{Client, Value};

use crate::fixture::{TIMEOUT, call, port, start_node};

/// The requests that give each client its attributes. The first client sends the filters.
const CLIENTS: [&[&str]; 7] = [
    &["CLIENT SETNAME caller"],
    &[],
    &["SELECT 1", "CLIENT SETNAME a", "CLIENT NO-EVICT on"],
    &["CLIENT SETINFO LIB-NAME a", "CLIENT SETINFO LIB-VER 1"],
    &["AUTH app pass", "CLIENT CAPA redirect", "MULTI"],
    &["CLIENT SETNAME a", "SUBSCRIBE channel"],
    &[
        "CLIENT NO-TOUCH on",
        "CLIENT NO-EVICT on",
        "CLIENT TRACKING on BCAST",
    ],
];

/// Each filter with its values. `#n` is the ID of a client, `@n` its address, and `@server` that of the server.
const FILTERS: [(&str, &[&str]); 16] = [
    (
        "ID",
        &["#0", "#2", "#1 #3 #5", "#4 #4", "999999", "#1 0", "#1 x"],
    ),
    ("TYPE", &["normal", "PubSub", "replica", "primary", "x"]),
    ("USER", &["default", "app", "x"]),
    ("ADDR", &["@0", "@3", "x", ""]),
    ("LADDR", &["@server", "x"]),
    ("IP", &["127.0.0.1", "127.0.0", "::1"]),
    ("MAXAGE", &["100000", "0", "x"]),
    ("IDLE", &["100000", "-1", "x"]),
    ("SKIPME", &["yes", "NO", "x"]),
    ("NAME", &["a", "A", "caller", ""]),
    ("lib-name", &["a", "b", ""]),
    ("LIB-VER", &["1", "2", ""]),
    ("DB", &["0", "1", "15", "16", "-1", "x", "4294967296"]),
    (
        "FLAGS",
        &["N", "e", "eT", "x", "P", "tB", "Ne", "A", "", "e?"],
    ),
    ("CAPA", &["r", "rr", "", "x"]),
    ("NOSUCH", &["x"]),
];

struct Side {
    server: ServerProcess,
    /// The connections of [`CLIENTS`], with their IDs.
    clients: Vec<(Client, i64)>,
}

impl Side {
    fn start(server: Server) -> Side {
        let server = ServerBuilder::new(server).run().unwrap();
        let user = "ACL SETUSER app on >pass +@all";
        assert_eq!(server.client().line(user).unwrap(), Value::ok());
        let clients = CLIENTS.iter().map(|it| connect(&server, it)).collect();
        let mut side = Side { server, clients };
        assert!(wait_until(TIMEOUT, || side.all().len() == CLIENTS.len()));
        side
    }

    /// Returns the positions in [`CLIENTS`] of the listed clients.
    fn positions(&self, list: &Value) -> Vec<Option<usize>> {
        let position = |line: &str| {
            let has_id = |(_, id): &(Client, i64)| line.starts_with(&format!("id={id} "));
            self.clients.iter().position(has_id)
        };
        let mut positions = Vec::from_iter(list.text().unwrap().lines().map(position));
        positions.sort_unstable();
        positions
    }

    fn all(&mut self) -> Vec<Option<usize>> {
        let list = self.clients[0].0.line("CLIENT LIST").unwrap();
        self.positions(&list)
    }

    fn expand(&self, word: &str) -> String {
        let client = |number: &str| &self.clients[number.parse::<usize>().unwrap()];
        match word.split_at_checked(1) {
            Some(("@", "server")) => self.server.address().to_string(),
            Some(("@", number)) => client(number).0.local_address().unwrap().to_string(),
            Some(("#", number)) => client(number).1.to_string(),
            _ => word.to_owned(),
        }
    }

    /// Describes the reply and the remaining clients, and then replaces those that were killed.
    fn run(&mut self, words: &[String]) -> String {
        let request = Vec::from_iter(words.iter().map(|word| self.expand(word)));
        let reply = self.clients[0].0.call(&request).unwrap();
        if reply.is_error() {
            return reply.text().unwrap();
        }
        let Some(killed) = reply.integer() else {
            return format!("{:?}", self.positions(&reply));
        };
        let remaining = self.all();
        for (position, requests) in CLIENTS.iter().enumerate() {
            if !remaining.contains(&Some(position)) {
                self.clients[position] = connect(&self.server, requests);
            }
        }
        format!("{killed} killed, {remaining:?} remain")
    }
}

fn connect(server: &ServerProcess, requests: &[&str]) -> (Client, i64) {
    let mut client = server.client();
    let id = client.line("CLIENT ID").unwrap().integer().unwrap();
    for request in requests {
        assert!(!client.line(request).unwrap().is_error(), "{request}");
    }
    (client, id)
}

fn generate(rng: &mut Rng) -> Vec<String> {
    let is_kill = rng.below(3) == 0;
    let mut words = vec!["CLIENT".to_owned()];
    words.push(if is_kill { "KILL" } else { "LIST" }.to_owned());
    for _ in 0..=rng.below(3) {
        let (name, values) = FILTERS[rng.below(FILTERS.len())];
        let prefix = ["", "", "NOT-"][rng.below(3)];
        words.push(format!("{prefix}{name}"));
        let value = values[rng.below(values.len())];
        words.extend(value.split(' ').map(str::to_owned));
    }
    // A request with only Redis's filters follows Redis, so each gets one of Valkey's. This one also spares the caller.
    if is_kill {
        words.extend(["NOT-ID", "#0"].map(str::to_owned));
    } else if words[2] == "ID" {
        words.extend(["CAPA", ""].map(str::to_owned));
    }
    words
}

#[test]
#[ignore = "needs Valkey"]
fn combined_filters_select_the_same_clients_as_on_valkey() {
    let mut sides = [Server::Almandine, Server::valkey()].map(Side::start);
    let mut rng = Rng::new(1);
    for _ in 0..5000 {
        let request = generate(&mut rng);
        let [ours, theirs] = sides.each_mut().map(|side| side.run(&request));
        assert_eq!(ours, theirs, "{request:?}");
    }
}

#[test]
fn idle_selects_the_silent_clients_and_not_the_caller() {
    let mut side = Side::start(Server::Almandine);
    let mut run = |line: &str| side.run(&Vec::from_iter(line.split(' ').map(str::to_owned)));
    let is_idle = wait_until(TIMEOUT, || {
        run("CLIENT LIST IDLE 1 ID #0 #6") == "[Some(6)]"
    });
    assert!(is_idle);
    assert_eq!(
        run("CLIENT KILL IDLE 1 SKIPME no"),
        "6 killed, [Some(0)] remain"
    );
}

#[test]
fn a_replication_link_is_never_idle() {
    let mut primary = start_node(&[]);
    let mut replica = start_node(&["--replicaof", "127.0.0.1", &port(&primary).to_string()]);
    primary.allow_lost_links();
    replica.allow_lost_links();
    let is_old = |node: &TestNode, kind: &str| {
        let list = call(node, &["CLIENT", "LIST", "TYPE", kind, "MAXAGE", "2"]);
        list.text().is_some_and(|it| it.contains("id="))
    };
    assert!(wait_until(TIMEOUT, || {
        is_old(&primary, "replica") && is_old(&replica, "master")
    }));
    for (node, kind) in [(&primary, "replica"), (&replica, "master")] {
        let killed = call(node, &["CLIENT", "KILL", "TYPE", kind, "IDLE", "1"]);
        assert_eq!(killed.integer(), Some(0), "{kind}");
    }
}
