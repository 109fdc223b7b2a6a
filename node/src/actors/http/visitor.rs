//! Serves one HTTP connection. Requests are handled in order, and every step has a timeout.

use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::HttpContext;
use super::answer::answer;
use super::connection_table::ConnectionSlot;
use super::request::{self, BadRequest, HEAD_MAX, Method, Request};
use super::response::{Response, Status};

/// How long a connection may stay without a request.
const IDLE: Duration = Duration::from_secs(60);
/// How long the head of a request may take from its first byte on.
const HEAD: Duration = Duration::from_secs(5);
/// How long a client may take to read a response.
const READING: Duration = Duration::from_secs(10);
/// Limits on draining input after an error response. Closing with unread input could discard the response.
const FAREWELL: Duration = Duration::from_millis(500);
const FAREWELL_BYTES: usize = 1 << 20;

/// The reason that no request was read.
enum NoRequest {
    /// The connection is closed or has been idle for too long.
    Gone,
    /// The head did not arrive in time.
    Late,
    Flawed(BadRequest),
}

/// Serves a connection until it closes.
pub(super) async fn serve(
    context: Rc<HttpContext>,
    mut stream: TcpStream,
    peer: IpAddr,
    mut place: ConnectionSlot,
) {
    // An I/O error just closes the connection.
    let _ = converse(&context, &mut stream, peer, &mut place).await;
}

async fn converse(
    context: &HttpContext,
    stream: &mut TcpStream,
    peer: IpAddr,
    place: &mut ConnectionSlot,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut bytes = Vec::new();
    loop {
        let request = match next(stream, &mut bytes).await {
            Ok(request) => request,
            Err(NoRequest::Gone) => return Ok(()),
            Err(NoRequest::Late) => {
                let late = Response::line(Status::REQUEST_TIMEOUT, "the request took too long");
                return refuse(stream, late).await;
            }
            Err(NoRequest::Flawed(flaw)) => return refuse(stream, flaw.into()).await,
        };
        place.begin_answer();
        let response = answer(context, &request, peer).await;
        let is_head = request.method == Method::Head;
        let response = response.bytes(is_head, request.keeps_open);
        timeout(READING, stream.write_all(&response)).await??;
        if !request.keeps_open {
            return stream.shutdown().await;
        }
        place.end_answer();
    }
}

/// Reads the next request. Any input after it stays in `bytes`.
async fn next(stream: &mut TcpStream, bytes: &mut Vec<u8>) -> Result<Request, NoRequest> {
    if bytes.is_empty() {
        match timeout(IDLE, read(stream, bytes)).await {
            Ok(read) => read?,
            Err(_) => return Err(NoRequest::Gone),
        }
    }
    let whole = async {
        loop {
            if let Some((request, length)) = request::parse(bytes).map_err(NoRequest::Flawed)? {
                bytes.drain(..length);
                return Ok(request);
            }
            read(stream, bytes).await?;
        }
    };
    timeout(HEAD, whole).await.unwrap_or(Err(NoRequest::Late))
}

async fn read(stream: &mut TcpStream, bytes: &mut Vec<u8>) -> Result<(), NoRequest> {
    let mut piece = [0; HEAD_MAX];
    match stream.read(&mut piece).await {
        Ok(0) | Err(_) => Err(NoRequest::Gone),
        Ok(count) => {
            bytes.extend_from_slice(&piece[..count]);
            Ok(())
        }
    }
}

async fn refuse(stream: &mut TcpStream, response: Response) -> io::Result<()> {
    let bytes = response.bytes(false, false);
    timeout(READING, stream.write_all(&bytes)).await??;
    stream.shutdown().await?;
    let mut piece = [0; HEAD_MAX];
    let rest = async {
        let mut left = FAREWELL_BYTES;
        while let Ok(count) = stream.read(&mut piece).await
            && count > 0
            && left > count
        {
            left -= count;
        }
    };
    // A client that is still sending by then has had time to read the response.
    let _ = timeout(FAREWELL, rest).await;
    Ok(())
}
