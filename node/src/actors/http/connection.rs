//! Serves one HTTP connection. Requests are handled in order, and every step has a timeout.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::HttpContext;
use super::connection_table::ConnectionEntry;
use super::request::{self, BadRequest, HEAD_MAX, Method, Request};
use super::response::{Response, Status};
use super::routes::respond;
use crate::actors::handshake::messages::Handshake;
use crate::actors::handshake::run_handshake;
use crate::actors::stream::{Stream, TLS_HANDSHAKE};

/// How long a connection may stay without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for a request's headers, measured from its first byte.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client may take to read a response.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits on draining input after an error response. Closing with unread input could discard the response.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);
const LINGER_BYTES: usize = 1 << 20;

/// The reason that no request was read.
enum ReadError {
    /// The connection is closed or has been idle for too long.
    Closed,
    /// The head did not arrive in time.
    TimedOut,
    Invalid(BadRequest),
}

/// Serves a connection until it closes.
pub(super) async fn serve(
    context: Rc<HttpContext>,
    socket: TcpStream,
    peer: SocketAddr,
    mut entry: ConnectionEntry,
) {
    // An I/O error just closes the connection.
    if let Ok(mut stream) = negotiate(&context, socket).await {
        let _ = serve_requests(&context, &mut stream, peer, &mut entry).await;
    }
}

/// With `http-tls`, the first byte shows whether the client uses TLS. The handshake runs on this thread, so that a crowd
/// on the data port cannot delay a probe, and the connection limit covers it.
async fn negotiate(context: &HttpContext, socket: TcpStream) -> io::Result<Stream> {
    socket.set_nodelay(true)?;
    let mut first = [0];
    if context.node.params().http_tls {
        timeout(IDLE_TIMEOUT, socket.peek(&mut first)).await??;
    }
    let credentials = context.node.tls.current();
    let Some(credentials) = credentials.filter(|_| first == [TLS_HANDSHAKE]) else {
        return Ok(Stream::plain(socket));
    };
    let established = run_handshake(Handshake {
        socket: socket.into_std()?.into(),
        session: Box::new(credentials.accept_http().map_err(io::Error::other)?),
        limit: HEAD_TIMEOUT,
    })
    .await?;
    Stream::open(established.socket, Some(established.session))
}

async fn serve_requests(
    context: &HttpContext,
    stream: &mut Stream,
    peer: SocketAddr,
    entry: &mut ConnectionEntry,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    loop {
        let request = match read_request(stream, &mut bytes).await {
            Ok(request) => request,
            Err(ReadError::Closed) => return Ok(()),
            Err(ReadError::TimedOut) => {
                let timed_out =
                    Response::line(Status::REQUEST_TIMEOUT, "the request took too long");
                return refuse(stream, timed_out).await;
            }
            Err(ReadError::Invalid(error)) => return refuse(stream, error.into()).await,
        };
        entry.start_response();
        let response = respond(context, &request, peer, stream.is_secure()).await;
        let is_head = request.method == Method::Head;
        let response = response.encode(is_head, request.keep_alive);
        timeout(WRITE_TIMEOUT, stream.write_all(&response)).await??;
        if !request.keep_alive {
            return stream.shutdown().await;
        }
        entry.finish_response();
    }
}

/// Reads the next request. Any input after it stays in `bytes`.
async fn read_request(stream: &mut Stream, bytes: &mut Vec<u8>) -> Result<Request, ReadError> {
    if bytes.is_empty() {
        match timeout(IDLE_TIMEOUT, read(stream, bytes)).await {
            Ok(read) => read?,
            Err(_) => return Err(ReadError::Closed),
        }
    }
    let head = async {
        loop {
            if let Some((request, length)) = request::parse(bytes).map_err(ReadError::Invalid)? {
                bytes.drain(..length);
                return Ok(request);
            }
            read(stream, bytes).await?;
        }
    };
    timeout(HEAD_TIMEOUT, head)
        .await
        .unwrap_or(Err(ReadError::TimedOut))
}

async fn read(stream: &mut Stream, bytes: &mut Vec<u8>) -> Result<(), ReadError> {
    let mut buf = [0; HEAD_MAX];
    match stream.read(&mut buf).await {
        Ok(0) | Err(_) => Err(ReadError::Closed),
        Ok(count) => {
            bytes.extend_from_slice(&buf[..count]);
            Ok(())
        }
    }
}

async fn refuse(stream: &mut Stream, response: Response) -> io::Result<()> {
    let bytes = response.encode(false, false);
    timeout(WRITE_TIMEOUT, stream.write_all(&bytes)).await??;
    stream.shutdown().await?;
    let mut buf = [0; HEAD_MAX];
    let rest = async {
        let mut left = LINGER_BYTES;
        while let Ok(count) = stream.read(&mut buf).await
            && count > 0
            && left > count
        {
            left -= count;
        }
    };
    // A client that is still sending by then has had time to read the response.
    let _ = timeout(LINGER_TIMEOUT, rest).await;
    Ok(())
}
