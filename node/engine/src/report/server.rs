//! INFO server and INFO cpu.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use almandine_catalog::VERSION;
use almandine_catalog::params::Params;
use almandine_platform::net::MULTIPLEXING_API;
use almandine_platform::process::{self, CpuTime};

use super::Shared;
use super::fields::{Fields, Value};

static EXECUTABLE: LazyLock<String> = LazyLock::new(|| path(std::env::current_exe().ok().as_ref()));

/// INFO server.
#[derive(Debug, Clone)]
pub struct Server {
    pub commit: &'static str,
    /// The `redis-version` parameter.
    pub redis_version: String,
    /// Set if the node presents itself to tools that look for Valkey.
    pub valkey_version: Option<String>,
    /// `standalone` or `cluster`.
    pub mode: &'static str,
    /// Whether cluster mode is enabled.
    pub is_cluster: bool,
    /// Name of the node's replication group (Raft failover without cluster mode), if any.
    pub group: Option<String>,
    /// Whether clients are served by io_uring.
    pub uses_io_uring: bool,
    /// 40 hex digits, new at every start.
    pub run_id: String,
    /// The client port, or 0 if there is none.
    pub port: u16,
    /// Unix time.
    pub time: Duration,
    pub uptime: Duration,
    /// Frequency of periodic tasks.
    pub hz: u32,
    /// The 24-bit LRU clock.
    pub lru_clock: i64,
    pub config_file: Option<PathBuf>,
    /// Number of worker threads.
    pub threads: usize,
    /// `availability-zone`, on one line.
    pub zone: String,
    /// Client listeners, formatted as in INFO.
    pub listeners: Vec<String>,
}

impl Server {
    pub fn collect(shared: Shared<'_>, now_ms: i64) -> Server {
        let Shared { node, params, .. } = shared;
        let time = SystemTime::now().duration_since(UNIX_EPOCH);
        Server {
            commit: node.process.commit,
            redis_version: params.redis_version.to_string(),
            valkey_version: params.valkey_version.reported(),
            mode: node.mode().name(),
            is_cluster: node.mode().is_cluster(),
            group: params
                .is_in_group()
                .then(|| params.replication_group.clone()),
            uses_io_uring: node.uses_io_uring.load(Ordering::Relaxed),
            run_id: node.run_id.clone(),
            port: match params.port {
                0 => params.tls_port,
                port => port,
            },
            time: time.unwrap_or_default(),
            uptime: node.started.elapsed(),
            hz: params.hz,
            lru_clock: (now_ms / 1000) & 0xff_ffff,
            config_file: node.process.config_file.clone(),
            threads: params.worker_threads(),
            zone: params.availability_zone.replace(['\r', '\n'], " "),
            listeners: listeners(params),
        }
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        out.text("redis_version", &self.redis_version);
        if let Some(version) = &self.valkey_version {
            out.text("valkey_version", version);
        }
        out.text("almandine_version", VERSION);
        out.text("redis_git_sha1", self.commit);
        // These fields describe a Redis build, so they hold placeholders.
        out.numbers(&[("redis_git_dirty", 0), ("redis_build_id", 0)]);
        out.text("redis_mode", self.mode);
        out.text("os", process::system_name());
        out.number("arch_bits", usize::BITS.into());
        out.text("monotonic_clock", process::MONOTONIC_CLOCK);
        out.text("multiplexing_api", MULTIPLEXING_API);
        let transport = match self.uses_io_uring {
            true => "io_uring",
            false => MULTIPLEXING_API,
        };
        out.text("client_transport", transport);
        out.text("atomicvar_api", "rust-core");
        out.text("gcc_version", "0.0.0");
        out.number("process_id", std::process::id().into());
        out.text("process_supervised", "no");
        out.text("run_id", &self.run_id);
        out.number("tcp_port", self.port.into());
        let time = self.time.as_micros();
        out.field("server_time_usec", Value::Formatted(format_args!("{time}")));
        let uptime = self.uptime.as_secs();
        out.numbers(&[
            ("uptime_in_seconds", uptime),
            ("uptime_in_days", uptime / (24 * 3600)),
            ("hz", self.hz.into()),
            ("configured_hz", self.hz.into()),
        ]);
        out.field("lru_clock", Value::Integer(self.lru_clock));
        out.text("executable", &EXECUTABLE);
        out.text("config_file", &path(self.config_file.as_ref()));
        out.number("io_threads_active", u64::from(self.threads > 1));
        out.text("availability_zone", &self.zone);
        for (number, listener) in self.listeners.iter().enumerate() {
            out.text(&format!("listener{number}"), listener);
        }
    }
}

fn path(path: Option<&PathBuf>) -> String {
    path.map_or_else(String::new, |path| path.display().to_string())
}

fn listeners(params: &Params) -> Vec<String> {
    let binds = params.bind.iter().map(|address| format!(",bind={address}"));
    let binds: String = binds.collect();
    let on_port =
        |name: &str, port: u16| (port != 0).then(|| format!("name={name}{binds},port={port}"));
    let socket = format!("name=unix,bind={}", params.unixsocket);
    let all = [
        on_port("tcp", params.port),
        (!params.unixsocket.is_empty()).then_some(socket),
        on_port("tls", params.tls_port),
    ];
    all.into_iter().flatten().collect()
}

/// Writes INFO cpu for the process and the first command thread.
pub fn cpu_fields(process: CpuTime, thread: Option<CpuTime>, out: &mut dyn Fields) {
    let mut times = |suffix: &str, time: CpuTime| {
        for (name, time) in [("sys", time.system), ("user", time.user)] {
            let seconds = Value::Seconds(time.as_secs_f64());
            out.field(&["used_cpu_", name, suffix].concat(), seconds);
        }
    };
    times("", process);
    times("_children", CpuTime::of_children());
    if let Some(time) = thread {
        times("_main_thread", time);
    }
}
