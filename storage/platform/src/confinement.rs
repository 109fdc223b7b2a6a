//! Detects the system call filter of a systemd unit.

/// Returns whether the process must avoid the system calls for scheduling and ownership. The seccomp filter of the packaged
/// systemd units kills a process that makes one. A process cannot inspect its filter, so any service under seccomp counts.
pub(crate) fn is_confined_service() -> bool {
    let is_service = std::env::var_os("INVOCATION_ID").is_some();
    let status = || std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    is_service && status().lines().any(|line| line == "Seccomp:\t2")
}
