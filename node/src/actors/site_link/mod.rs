//! Connections to the data ports of the other site, with the credentials of the `standby-*` parameters.

use std::io;
use std::time::Duration;

use almandine_catalog::params::Params;
use almandine_cluster::topology::ExternalPrimary;
use almandine_engine::node::Node;
use almandine_protocol::{Value, write_request};
use almandine_tls::{ClientFiles, ClientTls};
use tokio::net::TcpStream;

use super::dial::connect;
use super::handshake::Handshakes;
use super::resp_client::RespClient;
use super::stream::Stream;

/// The largest replies are the cluster-wide settings and the nodes of a large cluster.
const REPLIES_MAX: usize = 16 << 20;
pub(super) const LOGIN_ADVICE: &str = "(check standby-user and standby-password)";
/// The limit for opening a connection that carries the requests of clients.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts TLS if `standby-tls` is set. The files are read for each connection, so they need no reload.
pub(super) async fn secure(
    node: &Node,
    handshakes: &Handshakes,
    socket: TcpStream,
    host: &str,
) -> io::Result<Stream> {
    let params = node.params();
    if !params.standby_tls {
        return Ok(Stream::plain(socket));
    }
    let load = move || {
        let [ca, certificate, key] = [
            &params.standby_tls_ca_cert_file,
            &params.standby_tls_cert_file,
            &params.standby_tls_key_file,
        ]
        .map(String::as_str);
        let files = ClientFiles {
            ca: (!ca.is_empty()).then_some(ca),
            identity: (!certificate.is_empty()).then_some((certificate, key)),
        };
        ClientTls::load(files, None).map_err(|error| io::Error::other(error.to_string()))
    };
    let tls = tokio::task::spawn_blocking(load).await??;
    handshakes.dial_with(socket, tls.dial(host)?).await
}

/// Returns the AUTH request for a data port, or no words if there is no password.
pub(super) fn login(params: &Params) -> Vec<&[u8]> {
    auth(
        params.standby_user.as_bytes(),
        params.standby_password.as_bytes(),
    )
}

pub(super) fn auth<'a>(user: &'a [u8], password: &'a [u8]) -> Vec<&'a [u8]> {
    match (user, password) {
        (_, b"") => Vec::new(),
        (b"", password) => vec![b"AUTH", password],
        (user, password) => vec![b"AUTH", user, password],
    }
}

/// Turns an error reply into an error.
pub(super) fn accept(reply: Value) -> io::Result<Value> {
    let Value::Error(text) = reply else {
        return Ok(reply);
    };
    let text = text.escape_ascii().to_string().replace("\\'", "'");
    let denials = ["NOAUTH ", "WRONGPASS ", "NOPERM ", "ERR AUTH "];
    Err(match denials.iter().any(|it| text.starts_with(it)) {
        true => io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!("{text} {LOGIN_ADVICE}"),
        ),
        false => io::Error::other(text),
    })
}

/// A connection for requests. It is unusable after an error or a cancelled call.
pub(super) struct Client(RespClient);

impl Client {
    /// Connects, and sends `login` unless that is empty.
    pub(super) async fn open(
        node: &Node,
        handshakes: &Handshakes,
        to: &ExternalPrimary,
        login: &[&[u8]],
    ) -> io::Result<Client> {
        let socket = connect((&to.host, to.port), &node.params().bind_source_addr).await?;
        socket.set_nodelay(true)?;
        let stream = secure(node, handshakes, socket, &to.host).await?;
        let mut client = Client(RespClient::new(stream));
        if !login.is_empty() {
            client.call(login).await?;
        }
        Ok(client)
    }

    pub(super) fn into_stream(self) -> Stream {
        self.0.into_stream()
    }

    pub(super) async fn call(&mut self, request: &[&[u8]]) -> io::Result<Value> {
        let [reply] = self.pipeline([request]).await?;
        accept(reply)
    }

    /// Returns the replies, including errors.
    pub(super) async fn pipeline<const N: usize>(
        &mut self,
        requests: [&[&[u8]]; N],
    ) -> io::Result<[Value; N]> {
        let mut bytes = Vec::new();
        for request in requests {
            write_request(request.iter().copied(), &mut bytes);
        }
        self.0.send(&bytes).await?;
        let mut replies = [const { Value::Integer(0) }; N];
        let mut budget = REPLIES_MAX;
        for reply in &mut replies {
            *reply = self.0.receive(&mut budget).await?;
        }
        match self.0.has_surplus() {
            true => Err(io::Error::other("it has sent too many replies")),
            false => Ok(replies),
        }
    }
}
