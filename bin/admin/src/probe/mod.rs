//! `almandine probe`: health checks and start-up waits for images that have no shell and no HTTP client.

use std::io::{self, Read, Write};
use std::str::FromStr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, ensure};

use crate::client::{Address, Connector, ErrorReply, Target, connect_tcp};
use crate::output;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Passes through the checks of a write, but neither creates nor changes the key.
const EMPTY_WRITE: [&str; 4] = ["SETRANGE", "almandine:probe", "0", ""];
/// A load balancer that has just started also routes to replicas, so one connection could succeed by chance.
const CONNECTIONS: usize = 3;
/// The reply of a health check is one line; other routes are cut off here.
const RESPONSE_BYTES_MAX: u64 = 4096;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Without --http, every given address must accept a write. The write changes no data.\n\
                  Exit code: 0 if the check passes, 1 if it fails."
)]
pub struct Flags {
    /// Request a health check instead, such as /healthz
    #[arg(long, value_name = "http://HOST:PORT/PATH", conflicts_with_all = ["node", "node_env", "host", "port"])]
    http: Option<Url>,
    /// Wait up to this long for the check to pass
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait: u32,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Clone)]
struct Url {
    address: Address,
    /// Without the leading slash.
    path: String,
}

impl FromStr for Url {
    type Err = Error;

    fn from_str(text: &str) -> Result<Url> {
        let rest = text.strip_prefix("http://");
        let rest = rest.filter(|it| it.bytes().all(|byte| byte.is_ascii_graphic()));
        let parts = rest.and_then(|it| it.split_once('/'));
        let (authority, path) = parts
            .filter(|(it, _)| it.contains(':') && !it.ends_with(']'))
            .context("expected http://HOST:PORT/PATH")?;
        Ok(Url {
            address: authority.parse()?,
            path: path.to_owned(),
        })
    }
}

pub(crate) fn run(flags: &Flags) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(flags.wait.into());
    let timeout = Duration::from_secs(flags.target.connect_timeout);
    loop {
        let result = match &flags.http {
            Some(url) => check_route(url, timeout),
            None => check_writes(&flags.target.connector()?),
        };
        match result {
            Err(error) if Instant::now() < deadline && !ErrorReply::is_denial(&error) => {
                thread::sleep(RETRY_INTERVAL);
            }
            result => return result.map(output::line),
        }
    }
}

fn check_writes(connector: &Connector) -> Result<String> {
    for address in connector.given_nodes() {
        for _ in 0..CONNECTIONS {
            connector.connect(address)?.call(&EMPTY_WRITE)?;
        }
    }
    let addresses = output::list(connector.given_nodes());
    Ok(format!("Writes are accepted at {addresses}."))
}

/// Returns the body of the response if its status is 200.
fn check_route(url: &Url, timeout: Duration) -> Result<String> {
    let address = &url.address;
    let response = get(url, timeout).with_context(|| format!("no response from {address}"))?;
    let response = String::from_utf8_lossy(&response);
    let (head, body) = (response.split_once("\r\n\r\n"))
        .filter(|(head, _)| head.starts_with("HTTP/"))
        .with_context(|| format!("{address} is not an HTTP port"))?;
    let (status, body) = (head.split(' ').nth(1).unwrap_or_default(), body.trim());
    ensure!(status == "200", "{address} replied {status}: {body}");
    Ok(body.to_owned())
}

fn get(Url { address, path }: &Url, timeout: Duration) -> io::Result<Vec<u8>> {
    let mut socket = connect_tcp(address, timeout)?;
    socket.set_read_timeout(Some(timeout))?;
    let request = format!("GET /{path} HTTP/1.0\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    socket.write_all(request.as_bytes())?;
    let mut response = Vec::new();
    socket.take(RESPONSE_BYTES_MAX).read_to_end(&mut response)?;
    Ok(response)
}
