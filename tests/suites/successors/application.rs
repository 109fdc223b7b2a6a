//! Data and clients that depend on the parameters of the node that serves them.

use std::net::SocketAddr;

use almandine_storage::Rng;
use almandine_tests::authority::CertificateAuthority;
use almandine_tests::cluster::Cluster;
use almandine_tests::process::wait_until;
use almandine_tests::resp::{Client, Value};

use super::pair::parameter;
use crate::fixture::TIMEOUT;

/// Together they exceed the `maxmemory` of a node with a tier.
const KEYS: usize = 800;
const VALUE_BYTES: usize = 20_000;
const CONNECTIONS: usize = 20;
pub(super) const LIBRARY: &str =
    "#!lua name=shop\nredis.register_function('price', function() return 7 end)";

/// Requests whose replies are the same each time.
const REQUESTS: &str = "\
    DBSIZE
    EXISTS key:0 key:1 key:400 key:799
    STRLEN key:3
    FCALL price 0
    FT.SEARCH shop -blue|shoe NOCONTENT
    FT.SEARCH shop red NOCONTENT
    SELECT 15
    FLUSHDB
    EVAL return(redis.REDIS_VERSION) 0
    TS.ADD series 1000 1
    TS.ADD series 1000 2
    TS.ADD series 1001 1
    TS.ADD series 900000 3
    TS.RANGE series - +
    BF.ADD bloom item
    BF.INFO bloom
    CF.ADD cuckoo item
    CF.INFO cuckoo
    XADD stream 1-1 field value
    XLEN stream
    HSET hash field value
    HEXPIRE hash 100 FIELDS 1 field
    HGETALL hash
    SADD set 1
    ZADD sorted 1 member
    RPUSH list a b
    BLPOP list 1
    PFADD distinct a b c
    PFCOUNT distinct
    MULTI
    INCR counter
    EXEC
    ACL SETUSER new reset on nopass +publish
    ACL DRYRUN new PUBLISH channel message
    ACL DELUSER new";

pub(super) struct Application {
    /// These stay connected to the first primary, directly and through its endpoint.
    _idle: Vec<Client>,
    endpoint: Client,
}

impl Application {
    /// Stores the data on node 0.
    pub(super) fn start(site: &Cluster) -> Application {
        let mut client = connect(site.address(0));
        let loaded = wait_until(TIMEOUT, || {
            !call(&mut client, &["FUNCTION", "LOAD", "REPLACE", LIBRARY]).is_error()
        });
        assert!(loaded, "{}", site.logs());
        let index = "FT.CREATE shop PREFIX 1 item: SCHEMA name TEXT";
        assert!(wait_until(TIMEOUT, || client.line(index).expect("a reply")
            == Value::ok()));
        call(&mut client, &["HSET", "item:1", "name", "red shoe"]);
        // Random values cannot be compressed.
        let mut rng = Rng::new(1);
        let mut store = |number| {
            let value = Vec::from_iter((0..VALUE_BYTES / 8).flat_map(|_| rng.bits().to_le_bytes()));
            vec![b"SET".to_vec(), format!("key:{number}").into_bytes(), value]
        };
        for number in 0..KEYS {
            assert_eq!(client.call(&store(number)).expect("a reply"), Value::ok());
        }
        let mut endpoint = connect(site.endpoint(0));
        assert_eq!(call(&mut endpoint, &["SET", "forwarded", "1"]), Value::ok());
        Application {
            _idle: Vec::from_iter((0..CONNECTIONS).map(|_| connect(site.address(0)))),
            endpoint,
        }
    }

    /// Uses `node`, and returns each request with its reply.
    pub(super) fn run(
        &mut self,
        site: &Cluster,
        node: usize,
        authority: &CertificateAuthority,
    ) -> Vec<(&'static str, Value)> {
        let mut clients = Vec::from_iter((0..CONNECTIONS).map(|_| connect(site.address(node))));
        let [client, subscriber, ..] = &mut clients[..] else {
            unreachable!("there are more connections")
        };
        // A new primary holds or refuses writes for a moment.
        assert!(wait_until(TIMEOUT, || call(
            client,
            &["SET", "forwarded", "1"]
        ) == Value::ok()));
        let mut replies = Vec::from_iter(
            REQUESTS
                .lines()
                .map(str::trim)
                .map(|line| (line, client.line(line).expect("a reply"))),
        );
        call(subscriber, &["SUBSCRIBE", "__keyevent@15__:set"]);
        let large = "x".repeat(3 << 19);
        replies.extend([
            ("a large value", call(client, &["SET", "large", &large])),
            ("its event", subscriber.receive().expect("an event")),
            (
                "a large reply",
                Value::Boolean(call(client, &["GET", "large"]) == Value::bulk(&large)),
            ),
            ("its deletion", call(client, &["DEL", "large"])),
            (
                "the endpoint",
                call(&mut self.endpoint, &["SET", "forwarded", "2"]),
            ),
            (
                "the default user",
                call(&mut site.client(node), &["DBSIZE"]),
            ),
        ]);
        let port = parameter(client, "tls-port").parse().expect("a port");
        authority
            .client(SocketAddr::from(([127, 0, 0, 1], port)), None)
            .ping();
        replies
    }
}

fn connect(address: SocketAddr) -> Client {
    let mut client = Client::connect(address).expect("a connection");
    // An endpoint refuses a login until the group has a primary.
    assert!(wait_until(TIMEOUT, || call(
        &mut client,
        &["AUTH", "app", "app"]
    ) == Value::ok()));
    client
}

fn call(client: &mut Client, words: &[&str]) -> Value {
    client.call(words).expect("a reply")
}
