//! HTTP probes, as a load balancer or the kubelet sends them.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Whether a GET of `path` returns 200.
pub fn probe_passes(address: SocketAddr, path: &str, timeout: Duration) -> bool {
    get(address, path, timeout).is_ok_and(|response| response.starts_with("HTTP/1.1 200 "))
}

fn get(address: SocketAddr, path: &str, timeout: Duration) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
