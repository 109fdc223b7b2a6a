//! The scripts that a client has named. On one server they would last as long as its connection, so the entry node
//! gives them to each owner before the client calls them there.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use almandine_catalog::Args;
use almandine_forwarding::script::{Digest, digest_of, parse_digest};
use foldhash::HashMap;

/// Like a server, a connection forgets the least recently used script beyond this number.
pub(crate) const SCRIPTS_MAX: usize = 500;
/// Beyond this size, only the digests of a connection's scripts are kept.
const SOURCE_BYTES_MAX: usize = 4 << 20;
const ENTRY_BYTES: usize = 128;

/// The sources that connections share, because the clients of an application all send the same scripts.
#[derive(Debug, Clone, Default)]
pub struct ScriptPool(Rc<RefCell<HashMap<Rc<[u8]>, Digest>>>);

/// A script in the pool, which leaves it with its last connection.
#[derive(Debug)]
struct Source {
    text: Rc<[u8]>,
    pool: ScriptPool,
    /// This connection's share of the text, when it first sent it.
    memory: usize,
}

impl Drop for Source {
    fn drop(&mut self) {
        if Rc::strong_count(&self.text) == 2 {
            self.pool.0.borrow_mut().remove(&self.text);
        }
    }
}

impl ScriptPool {
    fn digest(&self, text: &[u8]) -> Digest {
        let known = self.0.borrow().get(text).copied();
        known.unwrap_or_else(|| digest_of(text))
    }

    fn share(&self, text: &[u8], digest: Digest) -> Source {
        let mut pool = self.0.borrow_mut();
        let known = pool.get_key_value(text).map(|(text, _)| text.clone());
        let text = known.unwrap_or_else(|| text.into());
        pool.entry(text.clone()).or_insert(digest);
        Source {
            memory: text.len() / (Rc::strong_count(&text) - 1),
            text,
            pool: self.clone(),
        }
    }
}

/// A batch's use of a script that the client has named before.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) digest: Digest,
    pub(crate) is_in_transaction: bool,
}

/// What a request means for the scripts.
enum Mention<'a> {
    Source(&'a [u8]),
    Digests(Args<'a>),
    Digest(&'a [u8]),
    Flush,
    Multi,
    /// The end of a transaction, which runs if this is true.
    End(bool),
}

impl<'a> Mention<'a> {
    fn of(args: Args<'a>) -> Option<Mention<'a>> {
        let is = |name| args.is(0, name);
        Some(match args.at(0).first()?.to_ascii_lowercase() {
            b'e' if is("evalsha") || is("evalsha_ro") => Mention::Digest(args.get(1)?),
            b'e' if is("eval") || is("eval_ro") => Mention::Source(args.get(1)?),
            b'e' if is("exec") => Mention::End(true),
            b's' if !is("script") => return None,
            b's' if args.is(1, "load") => Mention::Source(args.get(2)?),
            b's' if args.is(1, "exists") => Mention::Digests(args.tail(2)),
            b's' if args.is(1, "flush") => Mention::Flush,
            b'm' if is("multi") => Mention::Multi,
            b'd' | b'r' if is("discard") || is("reset") => Mention::End(false),
            _ => return None,
        })
    }
}

#[derive(Debug, Default)]
struct Known {
    /// `None` if the client has only named its digest.
    source: Option<Source>,
    last_used: u64,
}

#[derive(Debug)]
pub(crate) struct Scripts {
    pool: ScriptPool,
    known: BTreeMap<Digest, Known>,
    source_bytes: usize,
    memory: usize,
    clock: u64,
    /// The scripts of the open transaction, each with whether it is first named by its digest. `None` outside a transaction.
    queued: Option<BTreeMap<Digest, bool>>,
}

impl Scripts {
    pub(crate) fn new(pool: ScriptPool) -> Scripts {
        Scripts {
            pool,
            known: BTreeMap::new(),
            source_bytes: 0,
            memory: 0,
            clock: 0,
            queued: None,
        }
    }

    /// Returns the known scripts that the next `requests` rely on.
    pub(crate) fn calls<'a>(&self, requests: impl Iterator<Item = Args<'a>>) -> Vec<Call> {
        let mut calls = Vec::new();
        if self.known.is_empty() {
            return calls;
        }
        let mut add = |text: &[u8], is_in_transaction| {
            let digest = parse_digest(text).filter(|it| self.known.contains_key(it));
            calls.extend(digest.map(|digest| Call {
                digest,
                is_in_transaction,
            }));
        };
        let mut queued = self.queued.as_ref();
        let mut is_in_transaction = queued.is_some();
        for mention in requests.filter_map(Mention::of) {
            match mention {
                Mention::Digest(text) => add(text, is_in_transaction),
                Mention::Digests(texts) => texts.from(0).for_each(|text| add(text, false)),
                Mention::Multi => is_in_transaction = true,
                Mention::End(runs) => {
                    is_in_transaction = false;
                    let digests = queued.take().filter(|_| runs).into_iter().flatten();
                    let called = digests.filter(|(_, is_called)| **is_called);
                    called.for_each(|(digest, _)| add(digest, true));
                }
                Mention::Source(_) | Mention::Flush => {}
            }
        }
        calls
    }

    /// Learns from an answered request. `on_use` gets the scripts that its owner has cached or reported on.
    pub(crate) fn record(&mut self, args: Args<'_>, mut on_use: impl FnMut(Digest)) {
        match (Mention::of(args), &mut self.queued) {
            (None, _) => {}
            (Some(Mention::Multi), queued) => drop(queued.get_or_insert_default()),
            (Some(Mention::End(runs)), queued) => {
                let called = queued.take().filter(|_| runs).unwrap_or_default();
                self.name(called.keys().map(Digest::as_slice), on_use);
            }
            (Some(Mention::Source(text)), _) => {
                let digest = self.pool.digest(text);
                self.remember(digest, Some(text));
                match self.queued {
                    Some(_) => self.queue(digest, false),
                    None => on_use(digest),
                }
            }
            (Some(Mention::Digest(text)), Some(_)) => {
                if let Some(digest) = parse_digest(text) {
                    self.queue(digest, true);
                }
            }
            (Some(Mention::Digest(text)), None) => self.name([text], on_use),
            (Some(Mention::Digests(texts)), None) => self.name(texts.from(0), on_use),
            (Some(Mention::Digests(_)), Some(_)) => {}
            // The digests stay, since the request may have failed.
            (Some(Mention::Flush), _) => {
                self.known.values_mut().for_each(|it| it.source = None);
                (self.source_bytes, self.memory) = (0, 0);
            }
        }
    }

    /// Corrects what [`Scripts::record`] has assumed of a refused MULTI or EXEC.
    pub(crate) fn follow_transaction(&mut self, is_open: bool) {
        self.queued = is_open.then(|| self.queued.take().unwrap_or_default());
    }

    fn queue(&mut self, digest: Digest, is_called: bool) {
        if let Some(queued) = self.queued.as_mut().filter(|it| it.len() < SCRIPTS_MAX) {
            queued.entry(digest).or_insert(is_called);
        }
    }

    fn name<'a>(
        &mut self,
        texts: impl IntoIterator<Item = &'a [u8]>,
        mut on_use: impl FnMut(Digest),
    ) {
        for digest in texts.into_iter().take(SCRIPTS_MAX).filter_map(parse_digest) {
            self.remember(digest, None);
            on_use(digest);
        }
    }

    fn remember(&mut self, digest: Digest, text: Option<&[u8]>) {
        self.clock += 1;
        let known = self.known.entry(digest).or_default();
        known.last_used = self.clock;
        let fits = |text: &&[u8]| self.source_bytes + text.len() <= SOURCE_BYTES_MAX;
        if let (None, Some(text)) = (&known.source, text.filter(fits)) {
            self.source_bytes += text.len();
            self.memory += known.source.insert(self.pool.share(text, digest)).memory;
        }
        if self.known.len() > SCRIPTS_MAX {
            let oldest = self.known.iter().min_by_key(|(_, it)| it.last_used);
            let oldest = oldest.map(|(digest, _)| *digest);
            if let Some(source) = oldest.and_then(|it| self.known.remove(&it)?.source) {
                self.source_bytes -= source.text.len();
                self.memory -= source.memory;
            }
        }
    }

    pub(crate) fn source(&self, digest: &Digest) -> Option<&[u8]> {
        Some(&self.known.get(digest)?.source.as_ref()?.text)
    }

    pub(crate) fn memory(&self) -> usize {
        self.memory + self.known.len() * ENTRY_BYTES
    }
}

#[cfg(test)]
mod tests {
    use almandine_catalog::OwnedRequest;

    use super::*;

    /// The SHA1 of `return 1`.
    const ONE: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

    fn request(words: &[&str]) -> OwnedRequest {
        OwnedRequest::new(words.iter().map(|word| word.as_bytes()))
    }

    #[test]
    fn exec_relies_on_the_scripts_that_were_queued_earlier() {
        let mut scripts = Scripts::new(ScriptPool::default());
        let upper = ONE.to_uppercase();
        for words in [
            &["EVAL", "return 1", "0"][..],
            &["multi"],
            &["EvalSha", &upper, "0"],
        ] {
            scripts.record(request(words).args(), drop);
        }
        assert!(
            scripts
                .calls([request(&["DISCARD"]).args()].into_iter())
                .is_empty()
        );
        let calls = scripts.calls([request(&["EXEC"]).args()].into_iter());
        assert!(matches!(&calls[..], [call] if call.is_in_transaction));
        assert_eq!(scripts.source(&calls[0].digest), Some(&b"return 1"[..]));
    }

    #[test]
    fn a_source_is_shared_and_leaves_with_its_last_connection() {
        let pool = ScriptPool::default();
        let mut connections = [(); 2].map(|()| Scripts::new(pool.clone()));
        for scripts in &mut connections {
            for number in 0..2 * SCRIPTS_MAX {
                scripts.record(
                    request(&["EVAL", &format!("return {number}"), "0"]).args(),
                    drop,
                );
            }
        }
        assert_eq!(pool.0.borrow().len(), SCRIPTS_MAX);
        drop(connections);
        assert!(pool.0.borrow().is_empty());
    }
}
