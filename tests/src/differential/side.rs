//! One of the two servers and all connections to it.

use std::time::Duration;

use super::generate::SPEAKERS;
use super::place::{Place, Standing};
use crate::process::{Identity, Running, Server, Start, StartError, wait_for};
use crate::resp::{Client, ClientError, Protocol, Value};

/// Pins a threshold whose default differs between versions, and raises `hz` so that blocked clients time out promptly.
const PEER_ARGS: [&str; 4] = ["--hash-max-listpack-entries", "512", "--hz", "500"];
/// No generated command is slow.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The channel pattern for keyspace events.
const EVENTS: &str = "__key*@*__:*";
/// Identifies a replica connection in CLIENT LIST.
const REPLICA: &str = " flags=S ";
/// The PING argument that marks the end of a batch's messages.
const MARK: &str = "end-of-the-batch";

/// One server.
pub(super) struct Side {
    standing: Standing,
    listener_protocol: Protocol,
    clients: Clients,
}

struct Clients {
    /// One RESP2 and one RESP3 connection.
    speakers: Vec<Client>,
    /// Runs the `@listener` rules.
    listener: Client,
    /// Receives all keyspace events.
    events: Client,
    /// Reads the keyspace and configures the server.
    control: Client,
}

impl Side {
    /// Starts Almandine.
    pub(super) fn ours(place: Place, listener: Protocol) -> Result<Side, StartError> {
        Side::of(place.start()?, listener)
    }

    /// Starts the reference server.
    pub(super) fn peer(server: Server, listener: Protocol) -> Result<Side, StartError> {
        let args: &[&str] = match server {
            Server::Peer(_) => &PEER_ARGS,
            _ => &[],
        };
        Side::of(Standing::alone(Start::new(server).args(args))?, listener)
    }

    fn of(standing: Standing, listener_protocol: Protocol) -> Result<Side, StartError> {
        let clients = Clients::connect(standing.server(), listener_protocol)
            .map_err(|error| StartError::Io(std::io::Error::other(error)))?;
        Ok(Side {
            standing,
            listener_protocol,
            clients,
        })
    }

    pub(super) fn identity(&self) -> Identity {
        self.standing.server().identity()
    }

    /// The last lines of the log.
    pub(super) fn log_tail(&self) -> String {
        let log = self.standing.server().log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(12)..].join("\n")
    }

    /// Flushes the server and reconnects, restarting it first if it has exited.
    pub(super) fn renew(&mut self) -> Result<(), StartError> {
        self.standing.renew()?;
        let clients = Clients::connect(self.standing.server(), self.listener_protocol);
        self.clients = clients.map_err(|error| StartError::Io(std::io::Error::other(error)))?;
        Ok(())
    }

    /// Enables the `n`, `o` and `c` keyspace event classes, which older servers lack.
    pub(super) fn tell_of_new_and_overwritten_keys(&mut self) -> Result<(), StartError> {
        let command = ["CONFIG", "SET", "notify-keyspace-events", "KEAnoc"];
        let reply = self.clients.control.call(&command);
        let reply = reply.map_err(|error| StartError::Io(std::io::Error::other(error)));
        reply.map(|_| ())
    }

    pub(super) fn speaker(&mut self, number: usize) -> &mut Client {
        &mut self.clients.speakers[number]
    }

    pub(super) fn listener(&mut self) -> &mut Client {
        &mut self.clients.listener
    }

    pub(super) fn control(&mut self) -> &mut Client {
        &mut self.clients.control
    }

    /// Sends the marker PING on both subscribed connections.
    pub(super) fn ask_what_was_heard(&mut self) -> Result<(), ClientError> {
        self.clients.listener.send(&["PING", MARK])?;
        self.clients.events.send(&["PING", MARK])
    }

    /// Reads the messages up to the marker, from the subscriber and from the event listener.
    pub(super) fn heard(&mut self) -> Result<[Vec<Value>; 2], ClientError> {
        let listener = up_to_mark(&mut self.clients.listener)?;
        let events = up_to_mark(&mut self.clients.events)?;
        Ok([listener, events])
    }
}

impl Clients {
    fn connect(server: &Running, listener: Protocol) -> Result<Clients, ClientError> {
        let address = server.address();
        let connect = |protocol| {
            let mut client = Client::connect_with(address, protocol)?;
            client.timeout(REPLY_TIMEOUT);
            Ok(client)
        };
        let speaker = |number| connect(Protocol::BOTH[number % 2]);
        let mut control = connect(Protocol::Resp2)?;
        see_off_others(&mut control)?;
        control.call(&["FLUSHALL"])?;
        delete_scripts_and_libraries(&mut control)?;
        control.call(&["CONFIG", "SET", "notify-keyspace-events", "KEA"])?;
        let mut events = connect(Protocol::Resp2)?;
        events.call(&["PSUBSCRIBE", EVENTS])?;
        Ok(Clients {
            speakers: (0..SPEAKERS)
                .map(speaker)
                .collect::<Result<_, ClientError>>()?,
            listener: connect(listener)?,
            events,
            control,
        })
    }
}

/// Kills all other non-replica connections and waits until they are gone, since they may still be subscribed or
/// blocked.
fn see_off_others(control: &mut Client) -> Result<(), ClientError> {
    for kind in ["normal", "pubsub"] {
        control.call(&["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"])?;
    }
    let alone = wait_for(REPLY_TIMEOUT, || {
        let list = control.call(&["CLIENT", "LIST"]).map(|list| list.text());
        match list {
            Ok(Some(list)) if list.lines().filter(|line| !line.contains(REPLICA)).count() != 1 => {
                None
            }
            Ok(_) => Some(Ok(())),
            Err(error) => Some(Err(error)),
        }
    });
    alone.unwrap_or(Err(ClientError::TimedOut))
}

/// Deletes scripts and libraries. They survive FLUSHALL, and library variables may have diverged after a tolerated
/// difference.
fn delete_scripts_and_libraries(control: &mut Client) -> Result<(), ClientError> {
    control.call(&["SCRIPT", "FLUSH"])?;
    // Delete them one by one, because FUNCTION FLUSH crashes Redis 8.2.
    let libraries = control.call(&["FUNCTION", "LIST"])?.elements();
    for library in libraries.unwrap_or_default() {
        let fields = library.elements().unwrap_or_default();
        let name = fields.get(1).and_then(Value::bytes).unwrap_or_default();
        control.call(&[b"FUNCTION", b"DELETE".as_slice(), name])?;
    }
    Ok(())
}

fn up_to_mark(client: &mut Client) -> Result<Vec<Value>, ClientError> {
    let mut heard = Vec::new();
    loop {
        let value = client.receive()?;
        // A subscribed RESP2 connection gets a two-element reply to PING.
        let is_mark = match &value {
            Value::Array(pair) => *pair == [Value::bulk("pong"), Value::bulk(MARK)],
            other => *other == Value::bulk(MARK),
        };
        if is_mark {
            return Ok(heard);
        }
        heard.push(value);
    }
}
