//! Writes the audit log to its file and to syslog, on a dedicated thread.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use almandine_audit::{AuditLog, Record};
use almandine_catalog::params::Params;
use almandine_engine::node::Node;
use almandine_platform::fs::{id_at, id_of, sync_data};
use almandine_platform::process::host_name;
use almandine_resources::moment::now_ms;
use tracing::{Level, info, warn};

use super::output;
use super::syslog::Syslog;

/// How often the file is fsynced, and a failed output is tried again.
const TICK: Duration = Duration::from_secs(1);
/// A hung disk must not keep the process from exiting.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The records of one write. A file exceeds its limit by at most these.
const RECORDS_PER_WRITE: usize = 64;
/// The default limit of rsyslog, which every record fits.
const SYSLOG_MESSAGE_MAX: usize = 8096;
/// The socket of syslog queues few messages, so a burst must wait for the daemon.
const SYSLOG_RETRY: Duration = Duration::from_millis(1);

/// Writes the remaining records when it is dropped.
pub(crate) struct AuditWriter {
    node: Arc<Node>,
    /// Disconnects when the thread ends.
    finished: mpsc::Receiver<()>,
}

struct Outputs {
    file: Option<AuditFile>,
    syslog: Option<Syslog>,
    name: String,
    seq: u64,
    is_failing: bool,
}

struct AuditFile {
    path: PathBuf,
    file: File,
    max_size: u64,
    /// When the oldest write without an fsync happened.
    unsynced_since: Option<Instant>,
}

impl AuditWriter {
    /// Starts the thread, if the node has an audit log.
    ///
    /// # Errors
    /// Fails if an output cannot be opened.
    pub(crate) fn start(node: &Arc<Node>) -> Result<Option<AuditWriter>, String> {
        if node.audit.log.is_none() {
            return Ok(None);
        }
        let mut outputs = Outputs::open(&node.params())?;
        let ((running, finished), shared) = (mpsc::channel(), node.clone());
        let run = move || {
            shared.audit.log.iter().for_each(|log| outputs.run(log));
            drop(running);
        };
        let started = std::thread::Builder::new().name("audit".into()).spawn(run);
        started.map_err(|error| format!("Can't start the audit log's thread: {error}"))?;
        let node = node.clone();
        Ok(Some(AuditWriter { node, finished }))
    }
}

impl Drop for AuditWriter {
    fn drop(&mut self) {
        self.node.audit.log.iter().for_each(AuditLog::close);
        if self.finished.recv_timeout(CLOSE_TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout) {
            warn!("Exiting before the audit log has its last records");
        }
    }
}

pub(crate) fn file_error(params: &Params, error: &io::Error) -> String {
    format!("Can't open the audit log '{}': {error}", params.audit_log)
}

impl Outputs {
    fn open(params: &Params) -> Result<Outputs, String> {
        let file = (!params.audit_log.is_empty()).then(|| AuditFile::open(params));
        let syslog = params
            .audit_syslog
            .then(|| Syslog::open(params, SYSLOG_MESSAGE_MAX));
        let syslog = match syslog {
            Some((None, Some(error))) => return Err(error),
            Some((syslog, warning)) => {
                warning.inspect(|warning| warn!("{warning}"));
                syslog
            }
            None => None,
        };
        let host = host_name().map_err(|error| format!("Can't get the host name: {error}"))?;
        Ok(Outputs {
            file: file
                .transpose()
                .map_err(|error| file_error(params, &error))?,
            syslog,
            name: format!("{host}:{}", params.client_port()),
            seq: 0,
            is_failing: false,
        })
    }

    fn run(&mut self, log: &AuditLog) {
        loop {
            let is_open = log.wait(TICK);
            for records in log.take(now_ms()).chunks(RECORDS_PER_WRITE) {
                self.write(records, log);
            }
            if let Some(file) = &mut self.file {
                file.sync_if_older(if is_open { TICK } else { Duration::ZERO });
            }
            if !is_open {
                return;
            }
        }
    }

    fn write(&mut self, records: &[Record], log: &AuditLog) {
        let encode = |record: &Record| {
            self.seq += 1;
            record.to_json(&self.name, self.seq) + "\n"
        };
        let lines = Vec::from_iter(records.iter().map(encode));
        let appended = self.file.as_mut().map_or(Ok(()), |it| it.append(&lines));
        for (record, line) in records.iter().zip(&lines) {
            let sent = self.send_to_syslog(line.trim_end());
            let error = appended.as_ref().err().map(|error| ("file", error));
            let error = error.or(sent.as_ref().err().map(|error| ("syslog", error)));
            log.settle(record, error.is_none());
            match (
                error,
                std::mem::replace(&mut self.is_failing, error.is_some()),
            ) {
                (Some((output, error)), false) => {
                    warn!(output, %error, "Cannot write the audit log; dropping records")
                }
                (None, true) => info!("Writing the audit log again"),
                _ => {}
            }
        }
    }

    fn send_to_syslog(&self, line: &str) -> io::Result<()> {
        let Some(syslog) = &self.syslog else {
            return Ok(());
        };
        let started = Instant::now();
        loop {
            match syslog.send(Level::INFO, line) {
                // A daemon that hangs must not hold up the file for each record.
                Err(error)
                    if error.kind() == io::ErrorKind::WouldBlock
                        && !self.is_failing
                        && started.elapsed() < TICK =>
                {
                    std::thread::sleep(SYSLOG_RETRY);
                }
                result => return result,
            }
        }
    }
}

impl AuditFile {
    fn open(params: &Params) -> io::Result<AuditFile> {
        let path = std::path::absolute(&params.audit_log)?;
        Ok(AuditFile {
            file: output::open(&path)?,
            path,
            max_size: params.audit_log_max_size,
            unsynced_since: None,
        })
    }

    /// Appends all lines or none. As with the log, a file that was moved is created again without a signal.
    fn append(&mut self, lines: &[String]) -> io::Result<()> {
        // A link such as /dev/stdout is not ours to rename.
        let is_full =
            |it: std::fs::Metadata| it.is_file() && (1..=it.len()).contains(&self.max_size);
        if self.path.symlink_metadata().is_ok_and(is_full) {
            std::fs::rename(&self.path, self.path.with_added_extension("1"))?;
        }
        if id_at(&self.path).ok() != Some(id_of(&self.file)?) {
            self.sync_if_older(Duration::ZERO);
            self.file = output::reopen(&self.path, &self.file)?;
        }
        let before = self.file.metadata()?;
        if !before.is_file() {
            // Another writer's output may come between two writes to a pipe, and inside a long one.
            return lines
                .iter()
                .try_for_each(|it| output::write_all(&self.file, it.as_bytes()));
        }
        self.unsynced_since.get_or_insert_with(Instant::now);
        self.file
            .write_all(lines.concat().as_bytes())
            .inspect_err(|_| {
                // Half a line would spoil the next record. The first error is the one to report.
                let _ = self.file.set_len(before.len());
            })
    }

    fn sync_if_older(&mut self, age: Duration) {
        if self
            .unsynced_since
            .take_if(|it| it.elapsed() >= age)
            .is_some()
            && let Err(error) = sync_data(&self.file)
        {
            warn!(%error, "Cannot fsync the audit log");
        }
    }
}
