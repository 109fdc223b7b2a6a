//! Tests the request parser with valid, invalid and corrupt input, split at every position.

use almandine_protocol::{Batch, Limits, Parser, PartialArgument, ProtocolError};

/// The requests parsed on a connection, and the error that closed it.
#[derive(Debug, Default, PartialEq, Eq)]
struct ParseOutput {
    requests: Vec<Vec<Vec<u8>>>,
    error: Option<ProtocolError>,
}

/// Simulates a connection: feeds chunks to the parser and keeps the unconsumed bytes.
struct Connection {
    parser: Parser,
    batch: Batch,
    limits: Limits,
    buffer: Vec<u8>,
    output: ParseOutput,
}

impl Connection {
    fn new(limits: Limits) -> Self {
        Connection {
            parser: Parser::default(),
            batch: Batch::default(),
            limits,
            buffer: Vec::new(),
            output: ParseOutput::default(),
        }
    }

    fn feed(&mut self, chunk: &[u8]) {
        self.buffer.extend_from_slice(chunk);
        while self.output.error.is_none() && !self.buffer.is_empty() {
            let parsed = self
                .parser
                .parse(&self.buffer, &self.limits, &mut self.batch);
            for i in 0..self.batch.requests.len() {
                let (bytes, spans) = self.batch.slices(&self.buffer, i);
                let args = spans.iter().map(|span| bytes[span.range()].to_vec());
                self.output.requests.push(args.collect());
            }
            match parsed {
                Ok(0) => break,
                Ok(consumed) => drop(self.buffer.drain(..consumed)),
                Err(error) => self.output.error = Some(error),
            }
        }
    }
}

fn parse_chunks(chunks: &[&[u8]]) -> ParseOutput {
    parse_with_limits(Limits::default(), chunks)
}

fn parse_with_limits(limits: Limits, chunks: &[&[u8]]) -> ParseOutput {
    let mut connection = Connection::new(limits);
    for chunk in chunks {
        connection.feed(chunk);
    }
    connection.output
}

fn bytewise(input: &[u8]) -> Vec<&[u8]> {
    input.chunks(1).collect()
}

/// Encodes a RESP request.
fn request(words: &[&[u8]]) -> Vec<u8> {
    let mut wire = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        wire.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        wire.extend_from_slice(word);
        wire.extend_from_slice(b"\r\n");
    }
    wire
}

/// A seeded xorshift RNG.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }

    fn bytes(&mut self, length: u64) -> Vec<u8> {
        (0..length).map(|_| self.below(256) as u8).collect()
    }
}

/// Returns a random pipeline of multibulk and inline requests, and the expected parse.
fn pipeline(rng: &mut Rng) -> (Vec<u8>, Vec<Vec<Vec<u8>>>) {
    let (mut wire, mut requests) = (Vec::new(), Vec::new());
    for _ in 0..=rng.below(8) {
        match rng.below(8) {
            0 => wire.extend_from_slice(
                [&b"*0\r\n"[..], b"*-1\r\n", b"\r\n", b" \n"][rng.below(4) as usize],
            ),
            1 => {
                wire.extend_from_slice(b"SET \"k\\x00\" 'v w'\r\n");
                requests.push(vec![b"SET".to_vec(), b"k\0".to_vec(), b"v w".to_vec()]);
            }
            _ => {
                let length = |rng: &mut Rng| [3, 12, 130][rng.below(3) as usize];
                let words: Vec<Vec<u8>> = (0..=rng.below(12))
                    .map(|_| {
                        let max_length = length(rng);
                        let length = rng.below(max_length);
                        rng.bytes(length)
                    })
                    .collect();
                let slices: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
                wire.extend_from_slice(&request(&slices));
                requests.push(words);
            }
        }
    }
    (wire, requests)
}

#[test]
fn parsing_is_independent_of_chunking() {
    let seed = 0x5eed_0001;
    let mut rng = Rng(seed);
    for round in 0..300 {
        let (wire, requests) = pipeline(&mut rng);
        let expected = ParseOutput {
            requests,
            error: None,
        };
        assert_eq!(
            parse_chunks(&[&wire]),
            expected,
            "seed {seed} round {round}, unsplit"
        );
        assert_eq!(
            parse_chunks(&bytewise(&wire)),
            expected,
            "seed {seed} round {round}, bytewise"
        );
        for split in 0..wire.len() {
            let (head, tail) = wire.split_at(split);
            assert_eq!(
                parse_chunks(&[head, tail]),
                expected,
                "seed {seed} round {round}, split at {split}"
            );
        }
    }
}

#[test]
fn corrupt_input_parses_consistently_without_panic() {
    let seed = 0x5eed_0002;
    let mut rng = Rng(seed);
    for round in 0..3000 {
        let (mut wire, _) = pipeline(&mut rng);
        for _ in 0..=rng.below(4) {
            let at = rng.below(wire.len() as u64) as usize;
            match rng.below(4) {
                0 => wire[at] = rng.below(256) as u8,
                1 => wire[at] = b"*$-+0123456789\r\n\"' "[rng.below(19) as usize],
                2 => drop(wire.remove(at)),
                _ => wire.insert(at, b"*$\r\n"[rng.below(4) as usize]),
            }
            if wire.is_empty() {
                break;
            }
        }
        let unsplit = parse_chunks(&[&wire]);
        assert_eq!(
            parse_chunks(&bytewise(&wire)),
            unsplit,
            "seed {seed} round {round}, bytewise"
        );
        let split = rng.below(wire.len() as u64 + 1) as usize;
        let (head, tail) = wire.split_at(split);
        assert_eq!(
            parse_chunks(&[head, tail]),
            unsplit,
            "seed {seed} round {round}, split at {split}"
        );
    }
}

/// Invalid inputs and their errors.
const BAD: &[(&[u8], ProtocolError)] = {
    use ProtocolError::*;
    &[
        (b"*2147483648\r\n", InvalidMultibulkLength),
        (b"*1\n$4\r\n", InvalidMultibulkLength),
        (b"*\r\n", InvalidMultibulkLength),
        (b"*x\r\n", InvalidMultibulkLength),
        (b"*-0\r\n", InvalidMultibulkLength),
        (b"*+1\r\n", InvalidMultibulkLength),
        (b"*01\r\n", InvalidMultibulkLength),
        (b"* 1\r\n", InvalidMultibulkLength),
        (b"*9223372036854775808\r\n", InvalidMultibulkLength),
        (b"*1\0\r\n", InvalidMultibulkLength),
        (b"*1\r$4\r\nPING\r\n", InvalidCrlf),
        (b"*1\r\n$-1\r\n", InvalidBulkLength),
        (b"*1\r\n$-2\r\n", InvalidBulkLength),
        (b"*1\r\n$536870913\r\n", InvalidBulkLength),
        (b"*1\r\n$9223372036854775807\r\n", InvalidBulkLength),
        (b"*1\r\n$9223372036854775808\r\n", InvalidBulkLength),
        (b"*1\r\n$04\r\nPING\r\n", InvalidBulkLength),
        (b"*1\r\n$+4\r\nPING\r\n", InvalidBulkLength),
        (b"*1\r\n$ 4\r\nPING\r\n", InvalidBulkLength),
        (b"*1\r\n$4 \r\nPING\r\n", InvalidBulkLength),
        (b"*1\r\n$\r\nPING\r\n", InvalidBulkLength),
        (b"*1\r\n$3\r\nabcd\r\n", InvalidCrlf),
        (b"*1\r\n$4\r\nPING\n\r", InvalidCrlf),
        (b"*1\r\n*1\r\n$4\r\n", ExpectedDollar(b'*')),
        (b"*1\r\n:4\r\n", ExpectedDollar(b':')),
        (b"*1\r\nPING\r\n", ExpectedDollar(b'P')),
        (b"*1\r\n\r\n", ExpectedDollar(b'\r')),
        (b"*1\r\n\0\r\n", ExpectedDollar(0)),
        (b"ECHO \"a\r\n", UnbalancedQuotes),
        (b"ECHO 'a'b\r\n", UnbalancedQuotes),
        // TLS on the plain port.
        (b"\x16\x03\x01\x02 \"\r\n", UnbalancedQuotes),
    ]
};

/// Overlong lines: prefix, filler, repeat count and error.
const OVERLONG: &[(&str, &str, usize, ProtocolError)] = &[
    ("*", "1", 65536, ProtocolError::TooBigMultibulkCount),
    ("*1\r\n$", "1", 65536, ProtocolError::TooBigBulkCount),
    ("*1\r\n", "x", 65537, ProtocolError::TooBigBulkCount),
    ("", "a", 65537, ProtocolError::TooBigInline),
    ("\0\n", "a\n", 32768, ProtocolError::TooBigInline),
];

fn assert_rejected(input: &[u8], error: ProtocolError) {
    let name = input[..input.len().min(40)].escape_ascii();
    let piped = [b"PING\r\n*1\r\n$4\r\nPING\r\n", input].concat();
    let expected = ParseOutput {
        requests: vec![vec![b"PING".to_vec()]; 2],
        error: Some(error),
    };
    assert_eq!(parse_chunks(&[&piped]), expected, "{name}");
    assert_eq!(
        parse_chunks(&bytewise(&piped)),
        expected,
        "{name}, bytewise"
    );
}

#[test]
fn returns_valid_requests_before_error() {
    for (input, error) in BAD {
        assert_rejected(input, *error);
    }
    for (prefix, filler, times, error) in OVERLONG {
        let input = [prefix, &*filler.repeat(*times)].concat();
        assert_rejected(input.as_bytes(), *error);
    }
}

/// Unusual but valid inputs, and the requests that they parse to.
const LEGAL: &[(&[u8], &str)] = &[
    (b"*0\r\n*-1\r\n*-2\r\n\r\n\n  \r\nPING\r\n", r#"["PING"]"#),
    (b"*1\r\n$4\r\nPING\r\n*0\r\n", r#"["PING"]"#),
    (b"*1\r\n$0\r\n\r\n", r#"[""]"#),
    (b"*1\r\n$2\r\n\r\n\r\n", r#"["\r\n"]"#),
    (b"$4\r\nPING\r\n", r#"["$4"] ["PING"]"#),
    (b"%1\r\n~1\n_\r\n,1.5\n", r#"["%1"] ["~1"] ["_"] [",1.5"]"#),
    (b"\"\"\r\n", r#"[""]"#),
    (
        b"GET / HTTP/1.1\r\nHost: x\r\n",
        r#"["GET", "/", "HTTP/1.1"] ["Host:", "x"]"#,
    ),
    (b"PI\0NG\r\nPING\r\n", ""),
    (b"*2147483647\r\n", ""),
    (b"*1\r\n$536870912\r\n", ""),
];

#[test]
fn accepts_unusual_valid_input() {
    let show = |output: ParseOutput| -> String {
        assert_eq!(output.error, None);
        let words = |request: &Vec<Vec<u8>>| {
            let words: Vec<_> = request
                .iter()
                .map(|word| String::from_utf8_lossy(word))
                .collect();
            format!("{words:?}")
        };
        output
            .requests
            .iter()
            .map(words)
            .collect::<Vec<_>>()
            .join(" ")
    };
    for (input, requests) in LEGAL {
        let name = input.escape_ascii();
        assert_eq!(show(parse_chunks(&[input])), *requests, "{name}");
        assert_eq!(
            show(parse_chunks(&bytewise(input))),
            *requests,
            "{name}, bytewise"
        );
    }
}

#[test]
fn the_longest_line_is_legal_and_one_byte_more_is_not() {
    let line = "a".repeat(65536);
    assert_eq!(parse_chunks(&[line.as_bytes(), b"\n"]).requests.len(), 1);
    assert_eq!(
        parse_chunks(&[line.as_bytes(), b"\r\n"]).error,
        Some(ProtocolError::TooBigInline)
    );
}

#[test]
fn enforces_unauthenticated_limits() {
    let strict = Limits::default().unauthenticated();
    let refused = |input: &[u8]| parse_with_limits(strict, &[input]).error;
    assert_eq!(refused(b"*10\r\n"), None);
    assert_eq!(
        refused(b"*11\r\n"),
        Some(ProtocolError::UnauthenticatedMultibulkLength)
    );
    assert_eq!(refused(b"*1\r\n$16384\r\n"), None);
    assert_eq!(
        refused(b"*1\r\n$16385\r\n"),
        Some(ProtocolError::UnauthenticatedBulkLength)
    );
    assert_eq!(
        refused(b"*1\r\n$536870913\r\n"),
        Some(ProtocolError::InvalidBulkLength)
    );

    // AUTH runs before the next request is parsed, so that request gets the normal limits.
    let mut wire = request(&[b"AUTH", b"secret"]);
    let auth = wire.len();
    wire.extend_from_slice(&request(&[&b"DEL"[..]; 20]));
    let (mut parser, mut batch) = (Parser::default(), Batch::default());
    assert_eq!(parser.parse(&wire, &strict, &mut batch), Ok(auth));
    let rest = &wire[auth..];
    assert_eq!(
        parser.parse(rest, &Limits::default(), &mut batch),
        Ok(rest.len())
    );
    assert_eq!(batch.requests[0].count, 20);
}

#[test]
fn respects_batch_limit() {
    let wire = b"PING\r\n".repeat(2500);
    let (mut parser, mut batch) = (Parser::default(), Batch::default());
    let limits = Limits::default();
    assert_eq!(parser.parse(&wire, &limits, &mut batch), Ok(1024 * 6));
    assert_eq!(batch.requests.len(), 1024);
    assert_eq!(parse_chunks(&[&wire]).requests.len(), 2500);
}

#[test]
fn read_size_hint_is_bounded_by_received_bytes() {
    let mut parser = Parser::default();
    let mut batch = Batch::default();
    let limits = Limits::default();
    let mut buffer = b"*2\r\n$3\r\nSET\r\n$100000000\r\n".to_vec();
    assert_eq!(parser.read_size_hint(), None);
    assert_eq!(parser.parse(&buffer, &limits, &mut batch), Ok(0));
    assert_eq!(parser.read_size_hint(), Some(32 * 1024));
    buffer.resize(1_000_000, b'x');
    assert_eq!(parser.parse(&buffer, &limits, &mut batch), Ok(0));
    assert_eq!(parser.read_size_hint(), Some(1_000_000));
    buffer.resize(99_999_000, b'x');
    assert_eq!(parser.parse(&buffer, &limits, &mut batch), Ok(0));
    assert_eq!(parser.read_size_hint(), Some(1000 + 25 + 2));
    buffer.resize(100_000_025, b'x');
    buffer.extend_from_slice(b"\r\nPI");
    assert_eq!(parser.parse(&buffer, &limits, &mut batch), Ok(100_000_027));
    assert_eq!(parser.read_size_hint(), None);
}

#[test]
fn parses_chunked_request_in_linear_time() {
    let words = vec![&b"member"[..]; 200_000];
    let wire = request(&words);
    let mut parser = Parser::default();
    let mut batch = Batch::default();
    let limits = Limits::default();
    let mut arrived = 0;
    while arrived + 64 < wire.len() {
        arrived += 64;
        assert_eq!(parser.parse(&wire[..arrived], &limits, &mut batch), Ok(0));
    }
    assert_eq!(parser.parse(&wire, &limits, &mut batch), Ok(wire.len()));
    assert_eq!(batch.requests[0].count, 200_000);
    let (bytes, spans) = batch.slices(&wire, 0);
    assert!(spans.iter().all(|span| &bytes[span.range()] == b"member"));
}

#[test]
fn empty_requests_belong_to_the_request_before_them() {
    let wire = b"PING\r\n*0\r\n\r\n*2\r\n$3\r\nGE";
    let (mut parser, mut batch) = (Parser::default(), Batch::default());
    let consumed = parser.parse(wire, &Limits::default(), &mut batch);
    assert_eq!(consumed, Ok(12));
    assert_eq!(batch.requests[0].end, 12);
}

#[test]
fn a_parser_that_was_reset_reads_the_same_bytes_again() {
    let wire = request(&[b"SET", b"key", b"value"]);
    let (mut parser, mut batch) = (Parser::default(), Batch::default());
    let limits = Limits::default();
    for split in 1..wire.len() {
        assert_eq!(parser.parse(&wire[..split], &limits, &mut batch), Ok(0));
        parser.reset();
        assert_eq!(parser.read_size_hint(), None);
    }
    assert_eq!(parser.parse(&wire, &limits, &mut batch), Ok(wire.len()));
    assert_eq!(batch.requests[0].count, 3);
}

/// A long argument may be moved to the front of the buffer.
#[test]
fn moving_argument_to_front_preserves_order() {
    let input = b"*1\r\n$4\r\nPING\r\n*5\r\n$4\r\nMSET\r\n$1\r\na\r\n$12\r\n0123456789ab\r\n$1\r\nb\r\n$3\r\nxyz\r\nPING\r\n";
    let expected = parse_chunks(&[input]);
    assert_eq!(expected.requests.len(), 3);
    let mut reordered = 0;
    for split in 1..input.len() {
        let mut connection = Connection::new(Limits::default());
        connection.feed(&input[..split]);
        let Some(PartialArgument { at, length }) = connection.parser.partial_argument() else {
            continue;
        };
        let rest = [&connection.buffer, &input[split..]].concat();
        let end = at + length + 2;
        for second_split in end..=rest.len() {
            let mut connection = Connection::new(Limits::default());
            connection.feed(&input[..split]);
            connection.parser.expect_argument_at_front();
            connection.buffer = [&rest[at..end], &rest[..at]].concat();
            connection.feed(&rest[end..second_split]);
            connection.feed(&rest[second_split..]);
            connection.feed(b"");
            assert_eq!(
                connection.output, expected,
                "split at {split}, then at {second_split}"
            );
            reordered += 1;
        }
    }
    assert!(reordered > 100);
    let mut connection = Connection::new(Limits::default());
    connection.feed(b"*2\r\n$4\r\nECHO\r\n$3\r\nab");
    connection.parser.expect_argument_at_front();
    connection.buffer = b"abcd\n*2\r\n$4\r\nECHO\r\n$3\r\n".to_vec();
    connection.feed(b"");
    assert_eq!(connection.output.error, Some(ProtocolError::InvalidCrlf));
}
