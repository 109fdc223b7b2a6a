//! Detects the system call filter of a systemd unit.

/// Returns whether the process must avoid the system calls for scheduling and ownership. The seccomp filter of the units that
/// are packaged with Redis and Valkey kills a process that makes one.
///
/// A process cannot inspect its filter, so any service under seccomp counts, unless its unit declares that a forbidden call
/// only fails. `deploy/almandine.service` does.
pub(crate) fn is_confined_service() -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some();
    let may_kill = is_set("INVOCATION_ID") && !is_set("SYSTEM_CALL_ERROR_NUMBER");
    let status = || std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    may_kill && status().lines().any(|line| line == "Seccomp:\t2")
}
