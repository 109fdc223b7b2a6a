//! The health check settings that are shipped for HAProxy.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use almandine_probe::free_port;
use almandine_tests::process::{Directory, Tool, wait_for};

const TIMEOUT: Duration = Duration::from_secs(60);
const FILES: [&str; 4] = [
    "deploy/compose.yaml",
    "deploy/helm/almandine/templates/proxy.yaml",
    "deploy/kubernetes/primary.yaml",
    "docs/guides/connect.md",
];

fn check_settings(file: &str) -> String {
    let text = fs::read_to_string(format!("../{file}")).expect("read the file");
    let mut lines = text.lines().map(str::trim);
    let line = lines.find(|it| it.starts_with("default-server check"));
    line.expect("a health check").to_owned()
}

fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind a port");
    listener.set_nonblocking(true).expect("set the mode");
    let port = listener.local_addr().expect("an address").port();
    (listener, port)
}

fn accept(listener: &TcpListener) -> TcpStream {
    let accepted = wait_for(TIMEOUT, || listener.accept().ok());
    accepted.expect("HAProxy connects").0
}

/// Replies to the next health check, or fails it without a reply.
fn answer(checks: &TcpListener, status: Option<u16>) {
    let mut stream = accept(checks);
    let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
    lines.find(String::is_empty);
    if let Some(status) = status {
        let reply = format!("HTTP/1.0 {status} \r\nContent-Length: 0\r\n\r\n");
        stream.write_all(reply.as_bytes()).expect("reply");
    }
}

#[test]
fn all_shipped_configurations_check_alike_and_repeat_a_failed_check_early() {
    for file in FILES {
        assert_eq!(check_settings(file), check_settings(FILES[0]), "{file}");
    }
    assert!(check_settings(FILES[0]).contains(" fastinter "));
}

#[test]
#[ignore = "needs HAProxy"]
fn clients_outlast_one_failed_check_but_not_two() {
    let ((checks, check_port), (data, data_port)) = (listen(), listen());
    let (dir, port) = (Directory::new(), free_port().expect("a free port"));
    // The long timeouts leave it to this test which checks fail.
    let configuration = format!(
        "global\n maxconn 10\nlisten primary\n bind 127.0.0.1:{port}\n timeout connect 1m\n timeout check 1m\n \
         timeout client 5m\n timeout server 5m\n option httpchk GET /primary\n {}\n server a 127.0.0.1:{data_port}\n",
        check_settings(FILES[0]).replace("9121", &check_port.to_string())
    );
    fs::write(dir.path("haproxy.cfg"), configuration).expect("write the file");
    let haproxy = Tool::named("haproxy").args(["-db", "-f"]);
    let _haproxy = haproxy
        .args([dir.path("haproxy.cfg")])
        .start_with_log(&dir.path("log"));
    answer(&checks, Some(200));
    let mut client = TcpStream::connect(("127.0.0.1", port)).expect("connect");
    client
        .set_read_timeout(Some(TIMEOUT))
        .expect("set the timeout");
    let mut server = accept(&data);

    for status in [Some(200), None, Some(200), Some(200)] {
        answer(&checks, status);
    }
    server.write_all(b"+").expect("the connection is open");
    assert_eq!(client.read(&mut [0]).ok(), Some(1));

    answer(&checks, Some(503));
    answer(&checks, Some(503));
    let end = client.read(&mut [0]).map_err(|error| error.kind());
    assert!(
        matches!(end, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)),
        "{end:?}"
    );
}
