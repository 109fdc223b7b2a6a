//! One of the two servers that a differential test compares (Almandine, and Redis or Valkey), with its connections.

use std::time::Duration;

use super::generate::CLIENTS;
use super::mode::{Deployment, Mode};
use crate::process::{Identity, Server, ServerBuilder, ServerProcess, StartError, wait_for};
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
const MARKER: &str = "end-of-the-batch";

/// One server.
pub(super) struct Side {
    deployment: Deployment,
    listener_protocol: Protocol,
    clients: Clients,
}

struct Clients {
    /// One RESP2 and one RESP3 connection.
    senders: Vec<Client>,
    /// Runs the generated subscription commands.
    listener: Client,
    /// Receives all keyspace events.
    events: Client,
    /// Reads the keyspace and configures the server.
    control: Client,
}

impl Side {
    /// Starts Almandine.
    pub(super) fn ours(mode: Mode, listener: Protocol) -> Result<Side, StartError> {
        Side::of(mode.start()?, listener)
    }

    /// Starts the reference server.
    pub(super) fn peer(server: Server, listener: Protocol) -> Result<Side, StartError> {
        let args: &[&str] = match server {
            Server::Reference(_) => &PEER_ARGS,
            _ => &[],
        };
        Side::of(
            Deployment::standalone(ServerBuilder::new(server).args(args))?,
            listener,
        )
    }

    fn of(deployment: Deployment, listener_protocol: Protocol) -> Result<Side, StartError> {
        let clients = Clients::connect(deployment.server(), listener_protocol)
            .map_err(|error| StartError::Io(std::io::Error::other(error)))?;
        Ok(Side {
            deployment,
            listener_protocol,
            clients,
        })
    }

    pub(super) fn identity(&self) -> Identity {
        self.deployment.server().identity()
    }

    /// The last lines of the log.
    pub(super) fn log_tail(&self) -> String {
        let log = self.deployment.server().log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(12)..].join("\n")
    }

    /// Flushes the server and reconnects, restarting it first if it has exited.
    pub(super) fn reset(&mut self) -> Result<(), StartError> {
        self.deployment.restart_if_exited()?;
        let clients = Clients::connect(self.deployment.server(), self.listener_protocol);
        self.clients = clients.map_err(|error| StartError::Io(std::io::Error::other(error)))?;
        Ok(())
    }

    /// Enables the `n`, `o` and `c` keyspace event classes, which older servers lack.
    pub(super) fn enable_extra_events(&mut self) -> Result<(), StartError> {
        let command = ["CONFIG", "SET", "notify-keyspace-events", "KEAnoc"];
        let reply = self.clients.control.call(&command);
        let reply = reply.map_err(|error| StartError::Io(std::io::Error::other(error)));
        reply.map(|_| ())
    }

    pub(super) fn client(&mut self, number: usize) -> &mut Client {
        &mut self.clients.senders[number]
    }

    pub(super) fn listener(&mut self) -> &mut Client {
        &mut self.clients.listener
    }

    pub(super) fn control(&mut self) -> &mut Client {
        &mut self.clients.control
    }

    /// Sends the marker PING on both subscribed connections.
    pub(super) fn send_markers(&mut self) -> Result<(), ClientError> {
        self.clients.listener.send(&["PING", MARKER])?;
        self.clients.events.send(&["PING", MARKER])
    }

    /// Reads the messages up to the marker, from the subscriber and from the event listener.
    pub(super) fn messages(&mut self) -> Result<[Vec<Value>; 2], ClientError> {
        let listener = read_until_marker(&mut self.clients.listener)?;
        let events = read_until_marker(&mut self.clients.events)?;
        Ok([listener, events])
    }
}

impl Clients {
    fn connect(server: &ServerProcess, listener: Protocol) -> Result<Clients, ClientError> {
        let address = server.address();
        let connect = |protocol| {
            let mut client = Client::connect_with(address, protocol)?;
            client.timeout(REPLY_TIMEOUT);
            Ok(client)
        };
        let sender = |number| connect(Protocol::BOTH[number % 2]);
        let mut control = connect(Protocol::Resp2)?;
        kill_other_clients(&mut control)?;
        control.call(&["FLUSHALL"])?;
        delete_scripts_and_libraries(&mut control)?;
        control.call(&["CONFIG", "SET", "notify-keyspace-events", "KEA"])?;
        let mut events = connect(Protocol::Resp2)?;
        events.call(&["PSUBSCRIBE", EVENTS])?;
        Ok(Clients {
            senders: (0..CLIENTS)
                .map(sender)
                .collect::<Result<_, ClientError>>()?,
            listener: connect(listener)?,
            events,
            control,
        })
    }
}

/// Kills all other non-replica connections and waits until they are gone, since they may still be subscribed or
/// blocked.
fn kill_other_clients(control: &mut Client) -> Result<(), ClientError> {
    for kind in ["normal", "pubsub"] {
        control.call(&["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"])?;
    }
    let others_closed = wait_for(REPLY_TIMEOUT, || {
        let list = control.call(&["CLIENT", "LIST"]).map(|list| list.text());
        match list {
            Ok(Some(list)) if list.lines().filter(|line| !line.contains(REPLICA)).count() != 1 => {
                None
            }
            Ok(_) => Some(Ok(())),
            Err(error) => Some(Err(error)),
        }
    });
    others_closed.unwrap_or(Err(ClientError::TimedOut))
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

fn read_until_marker(client: &mut Client) -> Result<Vec<Value>, ClientError> {
    let mut messages = Vec::new();
    loop {
        let value = client.receive()?;
        // A subscribed RESP2 connection gets a two-element reply to PING.
        let is_marker = match &value {
            Value::Array(pair) => *pair == [Value::bulk("pong"), Value::bulk(MARKER)],
            other => *other == Value::bulk(MARKER),
        };
        if is_marker {
            return Ok(messages);
        }
        messages.push(value);
    }
}
