//! The requests for one key.

use almandine_protocol::{Reply, Version, write_request};

/// The requests that write or read one key.
///
/// After a redirect or a failover, a job is sent again from its first request. A write must therefore replace the key,
/// or start by deleting it.
#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) db: u32,
    pub(crate) key: Vec<u8>,
    encoded: Vec<u8>,
    /// The end of each request in `encoded`.
    ends: Vec<usize>,
    longest_argument: usize,
}

impl Job {
    pub(crate) fn new(db: u32, key: &[u8]) -> Job {
        Job {
            db,
            key: key.to_vec(),
            encoded: Vec::new(),
            ends: Vec::new(),
            longest_argument: 0,
        }
    }

    /// Appends a request. `args` includes the command and the key.
    pub(crate) fn push(&mut self, args: &[&[u8]]) {
        write_request(args.iter().copied(), &mut self.encoded);
        self.ends.push(self.encoded.len());
        self.longest_argument = args
            .iter()
            .map(|arg| arg.len())
            .fold(self.longest_argument, usize::max);
    }

    /// Returns the job with `words` inserted at the start of each request.
    pub(super) fn prefixed(&self, words: &[&str]) -> Job {
        let mut job = Job::new(self.db, &self.key);
        for request in self.requests() {
            let digits = request[1..].iter().take_while(|it| it.is_ascii_digit());
            let count = digits
                .clone()
                .fold(0, |sum, digit| sum * 10 + usize::from(digit - b'0'));
            let mut header = Reply::new(&mut job.encoded, Version::Resp2);
            header.array(count + words.len());
            words.iter().for_each(|word| header.bulk(word.as_bytes()));
            job.encoded
                .extend_from_slice(&request["*\r\n".len() + digits.count()..]);
            job.ends.push(job.encoded.len());
        }
        job
    }

    /// Returns the size of all requests in bytes.
    pub(crate) fn size(&self) -> usize {
        self.encoded.len()
    }

    pub(super) fn longest_argument(&self) -> usize {
        self.longest_argument
    }

    pub(crate) fn requests(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(&0).chain(&self.ends);
        starts
            .zip(&self.ends)
            .map(|(&start, &end)| &self.encoded[start..end])
    }

    /// Names the key in a message.
    pub(crate) fn label(&self) -> String {
        const SHOWN_MAX: usize = 200;
        let shown = &self.key[..self.key.len().min(SHOWN_MAX)];
        let ellipsis = if self.key.len() > SHOWN_MAX {
            "..."
        } else {
            ""
        };
        format!(
            "key \"{}{ellipsis}\" in database {}",
            shown.escape_ascii(),
            self.db
        )
    }
}
