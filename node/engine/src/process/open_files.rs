//! The open file limit. Each client needs a descriptor; if the limit were below `maxclients`, excess clients would hang
//! instead of getting an error.

use std::io;

use almandine_catalog::params::Params;
use almandine_platform::process::raise_file_limit;
use almandine_storage::formats::disk::spare;

/// Maximum number of concurrent HTTP connections.
pub const HTTP_CONNECTIONS_MAX: usize = 64;
/// The threads that read from the tier, each with a descriptor.
pub const TIER_READERS: usize = 16;

/// The connections beyond `maxclients` that members and operator tools can have.
pub const RESERVED_CONNECTIONS: usize = 16;
/// The connections beyond `maxclients` that can wait to claim one of those.
pub const WAITING_CONNECTIONS: usize = 32;

/// Descriptors for everything but clients and worker threads: listeners, peer connections, other threads' event queues,
/// data files and an emergency reserve.
const RESERVED: u64 = 112;
/// Descriptors for the event queues of one worker thread.
const PER_THREAD: u64 = 8;

/// The result of raising the open file limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileLimit {
    /// Number of clients that fit, at most `maxclients`.
    pub clients: usize,
    /// The previous limit.
    pub before: u64,
    /// The current limit.
    pub files: u64,
}

/// Returns the number of descriptors that are not available for clients.
fn reserved(params: &Params) -> u64 {
    let http = match params.http_port {
        0 => 0,
        _ => HTTP_CONNECTIONS_MAX as u64 + PER_THREAD,
    };
    let tier = if params.has_tier() {
        TIER_READERS as u64 + 2 * PER_THREAD
    } else {
        0
    };
    let overflow = (RESERVED_CONNECTIONS + WAITING_CONNECTIONS) as u64;
    RESERVED + overflow + tier + http + PER_THREAD * params.worker_threads() as u64
}

/// Raises the soft limit to fit `maxclients`, up to the hard limit.
///
/// # Errors
/// Fails if the limit cannot be read.
pub fn raise_limit(params: &Params) -> io::Result<FileLimit> {
    let (clients, reserved) = (params.maxclients, reserved(params));
    let wanted = (clients as u64).saturating_add(reserved);
    let limit = raise_file_limit(wanted)?;
    Ok(capacity(clients, limit.before, limit.after, reserved))
}

fn capacity(clients: usize, before: u64, files: u64, reserved: u64) -> FileLimit {
    let capacity = usize::try_from(files.saturating_sub(reserved)).unwrap_or(usize::MAX);
    FileLimit {
        clients: clients.min(capacity),
        before,
        files,
    }
}

/// Raises the limit at startup and lowers `maxclients` if it still does not fit. Returns a warning to log, if any.
///
/// # Errors
/// Fails if not even one client fits.
pub fn fit_maxclients(params: &mut Params) -> Result<Option<String>, String> {
    let wanted = params.maxclients;
    let limit = match raise_limit(params) {
        Ok(limit) => limit,
        Err(error) => {
            return Ok(Some(format!("Cannot read the open file limit: {error}")));
        }
    };
    let needed = wanted as u64 + reserved(params);
    if limit.clients == 0 {
        return Err(format!(
            "The open file limit of {} leaves no room for clients. Raise 'ulimit -n' to {needed} or more.",
            limit.files,
        ));
    }
    // Open the emergency reserve: descriptors that are given up when the process has run out. A failure is ignored
    // here, and reported when the first client is rejected.
    spare::refill_reserved_fds();
    params.maxclients = limit.clients;
    Ok((limit.clients < wanted).then(|| {
        format!(
            "maxclients has been reduced from {wanted} to {}, because the open file limit is {}. Raise 'ulimit -n' to {needed} \
             to allow them all.",
            limit.clients, limit.files
        )
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_capped_by_available_descriptors() {
        assert_eq!(capacity(10, 1024, 1024, 128).clients, 10);
        assert_eq!(capacity(10_000, 1024, 1024, 128).clients, 1024 - 128);
        assert_eq!(capacity(10_000, 100, 100, 128).clients, 0);
        let mut few = Params {
            maxclients: 1,
            ..Params::default()
        };
        assert_eq!(
            fit_maxclients(&mut few),
            Ok(None),
            "every system allows one client"
        );
        assert_eq!(few.maxclients, 1);
    }
}
