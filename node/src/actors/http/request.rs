//! Parses HTTP request heads. Requests with a body are rejected.

/// The maximum size of the request line and headers, in bytes.
pub(super) const HEAD_MAX: usize = 8 << 10;
const HEADERS_MAX: usize = 64;

/// The parts of a request that the server uses.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) method: Method,
    /// The path, without the query string.
    pub(super) path: String,
    pub(super) query: String,
    /// The requested host. Only HTTP/1.0 may omit it.
    pub(super) host: Option<String>,
    pub(super) accept: String,
    pub(super) authorization: Option<Vec<u8>>,
    /// Whether another request may follow.
    pub(super) keep_alive: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Method {
    #[default]
    Get,
    Head,
    Options,
    Other,
}

/// The reason that a request is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BadRequest {
    /// Not valid HTTP/1.
    Malformed,
    /// The head is too large or has too many headers.
    TooLong,
    /// The request has a body.
    Body,
    /// The Host header is missing or repeated.
    Host,
}

/// Returns the first request in `bytes` and its length, or `None` if it is incomplete.
pub(super) fn parse(bytes: &[u8]) -> Result<Option<(Request, usize)>, BadRequest> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Request::new(&mut headers);
    let length = match head.parse(bytes) {
        Ok(httparse::Status::Complete(length)) if length <= HEAD_MAX => length,
        Ok(httparse::Status::Partial) if bytes.len() < HEAD_MAX => return Ok(None),
        Ok(_) | Err(httparse::Error::TooManyHeaders) => return Err(BadRequest::TooLong),
        Err(_) => return Err(BadRequest::Malformed),
    };
    let is_http11 = head.version == Some(1);
    let (authority, target) = split_target(head.path.unwrap_or_default());
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut request = Request {
        method: match head.method {
            Some("GET") => Method::Get,
            Some("HEAD") => Method::Head,
            Some("OPTIONS") => Method::Options,
            _ => Method::Other,
        },
        path: path.to_owned(),
        query: query.to_owned(),
        keep_alive: is_http11,
        ..Request::default()
    };
    for header in head.headers.iter() {
        read_header(&mut request, header)?;
    }
    // An absolute-form target overrides the Host header.
    request.host = authority.map(str::to_owned).or(request.host);
    match is_http11 && request.host.is_none() {
        true => Err(BadRequest::Host),
        false => Ok(Some((request, length))),
    }
}

fn read_header(request: &mut Request, header: &httparse::Header<'_>) -> Result<(), BadRequest> {
    let is = |name: &str| header.name.eq_ignore_ascii_case(name);
    let text = || String::from_utf8_lossy(header.value).into_owned();
    if is("host") {
        if request.host.replace(text()).is_some() {
            return Err(BadRequest::Host);
        }
    } else if is("accept") {
        request.accept += &text().to_ascii_lowercase();
        request.accept.push(',');
    } else if is("authorization") {
        request.authorization = Some(header.value.to_vec());
    } else if is("connection") {
        let words = text().to_ascii_lowercase();
        let has = |word: &str| words.split(',').any(|it| it.trim() == word);
        request.keep_alive = (request.keep_alive || has("keep-alive")) && !has("close");
    } else if is("transfer-encoding") || (is("content-length") && header.value != b"0") {
        return Err(BadRequest::Body);
    }
    Ok(())
}

/// Splits an absolute-form target, `http://host/path`, into authority and path.
fn split_target(target: &str) -> (Option<&str>, &str) {
    let Some(rest) = target.strip_prefix("http://") else {
        return (None, target);
    };
    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    let (authority, path) = rest.split_at(end);
    (Some(authority), if path.is_empty() { "/" } else { path })
}

impl Request {
    /// Returns whether the Accept header lists `wanted` with at least the quality of `plain`, the default type.
    pub(super) fn prefers(&self, wanted: &str, plain: &str) -> bool {
        let quality = |name: &str| {
            let ranges = self.accept.split(',').filter_map(|range| {
                let mut parts = range.split(';').map(str::trim);
                (parts.next() == Some(name)).then(|| {
                    let quality = parts.find_map(|part| part.strip_prefix("q="));
                    quality.map_or(1.0, |quality| quality.parse::<f32>().unwrap_or(0.0))
                })
            });
            ranges.fold(0.0, f32::max)
        };
        let wanted = quality(wanted);
        wanted > 0.0 && wanted >= quality(plain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(text: &str) -> Request {
        let (request, length) = parse(text.as_bytes())
            .expect("a valid request")
            .expect("a complete request");
        assert_eq!(length, text.len());
        request
    }

    #[test]
    fn parses_only_complete_head() {
        let text = "GET /replica?lag=10MB HTTP/1.1\r\nHost: a:1\r\nACCEPT: text/plain\r\n\r\n";
        for end in 0..text.len() {
            assert_eq!(parse(&text.as_bytes()[..end]), Ok(None), "{end}");
        }
        let parsed = request(text);
        assert_eq!(parsed.method, Method::Get);
        assert_eq!(
            (parsed.path.as_str(), parsed.query.as_str()),
            ("/replica", "lag=10MB")
        );
        assert_eq!(parsed.host.as_deref(), Some("a:1"));
        assert!(parsed.keep_alive);
    }

    #[test]
    fn keep_alive_follows_version_and_headers() {
        assert!(!request("GET / HTTP/1.0\r\n\r\n").keep_alive);
        assert!(request("GET / HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n").keep_alive);
        assert!(!request("GET / HTTP/1.1\r\nHost: a\r\nConnection: x, close\r\n\r\n").keep_alive);
    }

    #[test]
    fn absolute_target_overrides_host() {
        let absolute =
            request("GET http://evil.example/metrics HTTP/1.1\r\nHost: localhost\r\n\r\n");
        assert_eq!(absolute.host.as_deref(), Some("evil.example"));
        assert_eq!(absolute.path, "/metrics");
        let root = request("GET http://h?x HTTP/1.1\r\nHost: h\r\n\r\n");
        assert_eq!((root.path.as_str(), root.query.as_str()), ("", "x"));
    }

    #[test]
    fn classifies_bad_requests() {
        for (text, error) in [
            ("SET k v\r\n\r\n", BadRequest::Malformed),
            ("GET / HTTP/2.0\r\n\r\n", BadRequest::Malformed),
            ("GET / HTTP/1.1\r\n\r\n", BadRequest::Host),
            (
                "GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n",
                BadRequest::Host,
            ),
            (
                "GET / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\n",
                BadRequest::Body,
            ),
            (
                "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n",
                BadRequest::Body,
            ),
        ] {
            assert_eq!(parse(text.as_bytes()), Err(error), "{text}");
        }
        let long = format!("GET /{} HTTP/1.1\r\n", "a".repeat(HEAD_MAX));
        assert_eq!(parse(long.as_bytes()), Err(BadRequest::TooLong));
        let many = format!(
            "GET / HTTP/1.1\r\n{}\r\n",
            "A: b\r\n".repeat(HEADERS_MAX + 1)
        );
        assert_eq!(parse(many.as_bytes()), Err(BadRequest::TooLong));
    }

    #[test]
    fn prefers_highest_quality_type() {
        let prefers = |accept: &str| {
            let text = format!("GET / HTTP/1.0\r\nAccept: {accept}\r\n\r\n");
            request(&text).prefers("application/json", "text/plain")
        };
        assert!(prefers("application/json"));
        assert!(prefers(
            "application/json;q=0.6,text/plain;version=1;q=0.5,*/*;q=0.9"
        ));
        for other in [
            "*/*",
            "text/plain, application/json;q=0.9",
            "application/json;q=0",
            "application/json;q=x",
            "",
        ] {
            assert!(!prefers(other), "{other}");
        }
    }
}
