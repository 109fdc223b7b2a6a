//! Runs each case against a server: in one write, after a valid request, and split at every byte.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use almandine_tests::process::{Identity, Running};
use almandine_tests::resp::Client;

use crate::corpus::{Case, End};

/// Generous enough for a busy host.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);
/// Number of concurrent connections.
const CROWD: usize = 250;
/// Stop after this many failures, because each may wait for a timeout.
const ENOUGH: usize = 20;
/// Cases up to this length are split at every byte. Longer ones are split near both ends and at a few offsets in
/// between.
const CUT_EVERYWHERE: usize = 200;
const CUT_BETWEEN: usize = 10;

const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// One way of sending a case.
struct Play<'a> {
    case: &'a Case,
    /// Offset at which the request is split into two writes.
    cut: usize,
    /// Sent before the case: PING or nothing.
    before: &'static [u8],
}

/// A server under test and its expected PING replies.
pub(crate) struct Stage<'a> {
    pub(crate) server: &'a Running,
    /// An authenticated client.
    pub(crate) control: Client,
    /// Reply to a PING before the case.
    pub(crate) before: &'static str,
    /// Reply to a PING after the case, if the connection stays open.
    pub(crate) behind: &'static str,
}

/// Runs every variant of every case and returns the failures.
pub(crate) fn play_all(mut stage: Stage<'_>, cases: &[Case]) -> Vec<String> {
    let identity = stage.server.identity_told_to(&mut stage.control);
    let mut plays = Vec::new();
    for case in cases.iter().filter(|case| !differs(case, &identity)) {
        let play = |cut, before| Play { case, cut, before };
        plays.push(play(0, b""));
        plays.push(play(0, PING));
        plays.push(play(0, b"PING\r\n"));
        // Since 8.8, Redis sends no protocol error for a request whose first line arrived in an earlier read.
        if identity.family == "redis"
            && identity.version >= (8, 8)
            && matches!(case.end, End::Closes)
        {
            continue;
        }
        plays.extend(cuts(case.sent.len()).map(|cut| play(cut, b"")));
    }
    plays
        .chunks(CROWD)
        .flat_map(|crowd| play(&mut stage, crowd))
        .take(ENOUGH)
        .collect()
}

fn differs(case: &Case, identity: &Identity) -> bool {
    let name = identity.to_string();
    case.unlike
        .iter()
        .any(|(server, _)| *server == name || *server == identity.family)
}

fn cuts(length: usize) -> impl Iterator<Item = usize> {
    let ends = CUT_EVERYWHERE / 2;
    let step = (length / CUT_BETWEEN).max(1);
    (1..length).filter(move |cut| {
        length <= CUT_EVERYWHERE || *cut < ends || *cut > length - ends || cut % step == 0
    })
}

fn play(stage: &mut Stage<'_>, crowd: &[Play<'_>]) -> Vec<String> {
    let address = stage.server.address();
    let mut talks: Vec<Talk> = crowd.iter().map(|_| Talk::open(address)).collect();
    for (talk, play) in talks.iter_mut().zip(crowd) {
        talk.say(&[play.before, &play.case.sent[..play.cut]].concat());
    }
    // The server reads earlier input before it replies to this PING, so the two pieces arrive in separate reads.
    stage.pause();
    for (talk, play) in talks.iter_mut().zip(crowd) {
        talk.say(&play.case.sent[play.cut..]);
    }
    stage.pause();
    let finished = talks.into_iter().zip(crowd).map(|(talk, play)| {
        let answered = if play.before.is_empty() {
            ""
        } else {
            stage.before
        };
        let expected = [answered.as_bytes(), &play.case.reply].concat();
        let ended = talk.ends(&expected, play.case.end, stage.behind.as_bytes());
        ended.map_err(|reason| {
            let sent = show(&[play.before, &play.case.sent].concat());
            format!("{sent:?} cut at {}: {reason}", play.cut)
        })
    });
    finished.filter_map(Result::err).take(ENOUGH).collect()
}

impl Stage<'_> {
    fn pause(&mut self) {
        self.control
            .call(&["PING"])
            .expect("the server answers others");
    }
}

/// A connection that exchanges unparsed bytes.
struct Talk(TcpStream);

impl Talk {
    fn open(address: SocketAddr) -> Talk {
        let open = || -> io::Result<TcpStream> {
            let stream = TcpStream::connect(address)?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(PATIENCE))?;
            stream.set_write_timeout(Some(PATIENCE))?;
            Ok(stream)
        };
        Talk(open().expect("the server accepts connections"))
    }

    /// Ignores write errors: if the server has closed the connection, the next read reports it.
    fn say(&mut self, bytes: &[u8]) {
        let _ = self.0.write_all(bytes);
    }

    fn ends(mut self, expected: &[u8], end: End, pong: &[u8]) -> Result<(), String> {
        match end {
            End::GoesOn => {
                self.hears(expected)?;
                self.say(PING);
                self.hears(pong)
            }
            End::Closes => match self.rest()? {
                heard if heard == expected => Ok(()),
                heard => Err(format!(
                    "answers {:?} and closes instead of {:?}",
                    show(&heard),
                    show(expected)
                )),
            },
            End::Severed => match self.rest()? {
                heard if expected.starts_with(&heard) => Ok(()),
                heard => Err(format!(
                    "answers {:?} and closes instead of {:?}",
                    show(&heard),
                    show(expected)
                )),
            },
            End::Waits => {
                self.hears(expected)?;
                if !self.is_silent() {
                    return Err("says more, or has closed, instead of waiting".to_owned());
                }
                // After a half-close the server must close too, without a reply.
                self.0
                    .shutdown(Shutdown::Write)
                    .map_err(|error| error.to_string())?;
                match self.rest()? {
                    heard if heard.is_empty() => Ok(()),
                    heard => Err(format!("answers {:?} to half a request", show(&heard))),
                }
            }
        }
    }

    /// Checks that the next bytes received are `expected`.
    fn hears(&mut self, expected: &[u8]) -> Result<(), String> {
        let mut heard = vec![0; expected.len()];
        let mut count = 0;
        while count < expected.len() {
            match self.0.read(&mut heard[count..]) {
                Ok(0) => break,
                Ok(more) => count += more,
                Err(error) if error.kind() == ErrorKind::ConnectionReset => break,
                Err(error) => {
                    return Err(format!(
                        "{error} after {:?} instead of {:?}",
                        show(&heard[..count]),
                        show(expected)
                    ));
                }
            }
            if !expected.starts_with(&heard[..count]) {
                break;
            }
        }
        match &heard[..count] == expected {
            true => Ok(()),
            false => Err(format!(
                "answers {:?} instead of {:?}",
                show(&heard[..count]),
                show(expected)
            )),
        }
    }

    fn rest(&mut self) -> Result<Vec<u8>, String> {
        let mut heard = Vec::new();
        match self.0.read_to_end(&mut heard) {
            Ok(_) => Ok(heard),
            // The server closed with unread input.
            Err(error) if error.kind() == ErrorKind::ConnectionReset => Ok(heard),
            Err(error) => Err(format!("{error} after {:?}: does not close", show(&heard))),
        }
    }

    fn is_silent(&self) -> bool {
        let set = |nonblocking| self.0.set_nonblocking(nonblocking).is_ok();
        let peeked = set(true).then(|| self.0.peek(&mut [0]));
        set(false) && matches!(peeked, Some(Err(error)) if error.kind() == ErrorKind::WouldBlock)
    }
}

/// Escapes and truncates bytes for display.
fn show(bytes: &[u8]) -> String {
    let shown = bytes[..bytes.len().min(100)].escape_ascii().to_string();
    match bytes.len() {
        0..=100 => shown,
        length => format!("{shown}... ({length} bytes)"),
    }
}
