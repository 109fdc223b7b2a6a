//! An S3 server in memory, for the faults and the rules of other services that MinIO cannot show.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use almandine_tests::process::{Directory, Output, TestNode, Tool};

use crate::fixture::{path, port};

const PAGE_NAMES: usize = 1000;

#[derive(Default)]
pub(crate) struct State {
    pub(crate) objects: BTreeMap<String, Vec<u8>>,
    /// Whether uploads need a checksum, as under Object Lock. Otherwise they must have none.
    pub(crate) requires_checksums: bool,
    /// The prefix of the objects that cannot be read.
    pub(crate) archived: Option<String>,
    /// The first request with each of these methods and texts in its URL is carried out, but gets no reply.
    pub(crate) unanswered: Vec<(&'static str, &'static str)>,
    /// The number of names in all listings.
    pub(crate) listed: usize,
    /// The values of the `Authorization` header in all requests.
    pub(crate) authorizations: BTreeSet<String>,
    uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
}

pub(crate) struct MockBucket {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    home: Directory,
}

impl MockBucket {
    pub(crate) fn start() -> MockBucket {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address");
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let shared = shared.clone();
                thread::spawn(move || serve(&stream, &shared));
            }
        });
        MockBucket {
            address,
            state,
            home: Directory::new(),
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no request has panicked")
    }

    pub(crate) fn run(&self, node: &TestNode, line: &str) -> Output {
        let address = self.address;
        let timeout = if self.state().unanswered.is_empty() {
            30
        } else {
            1
        };
        let variables = format!(
            "AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test AWS_ENDPOINT_URL=http://{address} \
             AWS_METADATA_ENDPOINT=http://{address} AWS_TIMEOUT={timeout}s HOME={}",
            path(&self.home, "")
        );
        let line = format!("{line} --node {} --connect-timeout 20", port(node));
        Tool::almandine()
            .with_environment(&variables)
            .args(line.split(' '))
            .run(b"")
    }
}

pub(super) struct Request {
    method: String,
    pub(super) url: String,
    headers: Vec<String>,
    pub(super) body: Vec<u8>,
}

impl Request {
    pub(super) fn read(reader: &mut BufReader<&TcpStream>) -> Option<Request> {
        let mut lines = reader.lines().map_while(Result::ok);
        let first = lines.next()?;
        let mut words = first.split(' ');
        let mut request = Request {
            method: words.next()?.to_owned(),
            url: words.next()?.replace("%2F", "/"),
            headers: lines.take_while(|line| !line.is_empty()).collect(),
            body: Vec::new(),
        };
        request.body = vec![
            0;
            request
                .header("content-length: ")
                .unwrap_or("0")
                .parse()
                .ok()?
        ];
        reader.read_exact(&mut request.body).ok()?;
        Some(request)
    }

    pub(super) fn header(&self, prefix: &str) -> Option<&str> {
        self.headers
            .iter()
            .find_map(|line| line.strip_prefix(prefix))
    }

    fn query(&self, prefix: &str) -> Option<&str> {
        self.url
            .split(['?', '&'])
            .find_map(|pair| pair.strip_prefix(prefix))
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let request = Request::read(&mut reader)?;
        let mut state = state.lock().ok()?;
        let authorization = request.header("authorization: ").unwrap_or_default();
        state.authorizations.insert(authorization.to_owned());
        let (mut status, mut body) = state.apply(&request)?;
        let is_lost =
            |&(method, text): &(&str, &str)| request.method == method && request.url.contains(text);
        if let Some(index) = state.unanswered.iter().position(is_lost) {
            state.unanswered.remove(index);
            continue;
        }
        drop(state);
        let mut headers = "ETag: 1\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n".to_owned();
        if let (200, Some(range)) = (status, request.header("range: bytes=")) {
            let (first, last) = range.split_once('-')?;
            headers += &format!("Content-Range: bytes {range}/{}\r\n", body.len());
            body = body[first.parse().ok()?..=last.parse().ok()?].to_vec();
            status = 206;
        }
        let head = format!(
            "HTTP/1.1 {status} Mock\r\n{headers}Content-Length: {}\r\n\r\n",
            body.len()
        );
        if request.method == "HEAD" {
            body.clear();
        }
        stream.write_all(&[head.into_bytes(), body].concat()).ok()?;
    }
}

/// A status and a body, or `None` for a malformed request.
type Reply = Option<(u16, Vec<u8>)>;

fn ok(xml: &str) -> Reply {
    Some((200, format!("<Result>{xml}</Result>").into_bytes()))
}

fn error(status: u16, text: &str) -> Reply {
    Some((status, text.into()))
}

impl State {
    fn apply(&mut self, request: &Request) -> Reply {
        let key = request
            .url
            .split('?')
            .next()?
            .splitn(3, '/')
            .nth(2)
            .unwrap_or("");
        let has_checksum = request.header("x-amz-checksum-").is_some();
        match (request.method.as_str(), request.query("partNumber=")) {
            ("PUT", _) if self.requires_checksums && !has_checksum => error(
                400,
                "Content-MD5 OR x-amz-checksum- HTTP header is required",
            ),
            ("PUT", _) if !self.requires_checksums && has_checksum => {
                error(400, "Unsupported header")
            }
            ("PUT", Some(number)) => {
                self.uploads
                    .get_mut(key)?
                    .insert(number.parse().ok()?, request.body.clone());
                ok("")
            }
            ("PUT", _)
                if request.header("if-none-match").is_some() && self.objects.contains_key(key) =>
            {
                error(412, "PreconditionFailed")
            }
            ("PUT", _) => {
                self.objects.insert(key.to_owned(), request.body.clone());
                ok("")
            }
            ("POST", _) if request.query("uploads").is_some() => {
                self.uploads.insert(key.to_owned(), BTreeMap::new());
                ok("<UploadId>1</UploadId>")
            }
            ("POST", _) if request.query("delete").is_some() => {
                let text = String::from_utf8_lossy(&request.body);
                self.objects
                    .retain(|key, _| !text.contains(&format!(">{key}<")));
                ok("<Deleted><Key>any</Key></Deleted>")
            }
            ("POST", _) => self.complete(key),
            ("GET", _) if key.is_empty() => ok(&self.list(request)),
            ("GET", _)
                if self
                    .archived
                    .as_ref()
                    .is_some_and(|prefix| key.starts_with(prefix)) =>
            {
                error(403, "InvalidObjectState")
            }
            _ => self
                .objects
                .get(key)
                .map_or(error(404, "NoSuchKey"), |bytes| Some((200, bytes.clone()))),
        }
    }

    fn complete(&mut self, key: &str) -> Reply {
        let Some(parts) = self.uploads.remove(key) else {
            return error(404, "NoSuchUpload");
        };
        let parts = Vec::from_iter(parts.into_values());
        if parts
            .iter()
            .rev()
            .skip(1)
            .any(|part| part.len() != parts[0].len())
        {
            return error(400, "InvalidPart");
        }
        self.objects.insert(key.to_owned(), parts.concat());
        ok("<ETag>1</ETag>")
    }

    fn list(&mut self, request: &Request) -> String {
        let prefix = request.query("prefix=").unwrap_or("");
        let after = request
            .query("continuation-token=")
            .or(request.query("start-after="));
        let delimiter = request.query("delimiter=");
        let names = BTreeSet::from_iter(self.objects.keys().filter_map(|key| {
            let slash = key
                .strip_prefix(prefix)?
                .find('/')
                .filter(|_| delimiter.is_some());
            Some(slash.map_or(key.as_str(), |at| &key[..=prefix.len() + at]))
                .filter(|&name| Some(name) > after)
        }));
        let mut xml = String::new();
        for &name in names.iter().take(PAGE_NAMES) {
            self.listed += 1;
            xml += &match self.objects.get(name).map(Vec::len) {
                Some(size) => format!(
                    "<Contents><Key>{name}</Key><Size>{size}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
                ),
                None => format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"),
            };
        }
        if let Some(last) = names.iter().nth(PAGE_NAMES - 1) {
            xml += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
        }
        xml
    }
}
