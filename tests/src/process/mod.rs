//! Child processes: Almandine, reference servers and third-party tools.
//!
//! ```text
//!   build.rs           finds the Almandine binary
//!   server.rs          starts and controls a server process
//!   fast_settings.rs   what a test's node has in place of the safe defaults
//!   directory.rs       temporary directories
//!   wait.rs            waits for conditions
//!   peers.rs           the Redis and Valkey servers to compare with
//!   node.rs            a node that fails the test on unexpected log warnings
//!   proxy.rs           a TCP proxy that can drop or stall connections
//!   http.rs            HTTP probes
//!   tool.rs            third-party programs such as redis-cli
//!   browser.rs         a headless browser
//!   syscall_faults.rs  makes system calls fail or stall
//!   spawn.rs           ties children to the lifetime of this process
//! ```

mod browser;
pub mod build;
mod directory;
mod fast_settings;
mod http;
mod node;
mod peers;
mod proxy;
mod server;
mod spawn;
mod syscall_faults;
mod tool;
mod wait;

pub use browser::Browser;
pub use directory::Directory;
pub use http::probe_passes;
pub use node::TestNode;
pub(crate) use node::{assert_no_warnings, specific_warning, unexpected_warnings};
pub use proxy::{LinkFault, Proxy};
pub use server::{Identity, Server, ServerBuilder, ServerProcess, StartError, resident_bytes};
pub(crate) use spawn::spawn;
pub use syscall_faults::FaultInjector;
pub(crate) use tool::required;
pub use tool::{BackgroundProcess, Output, Tool};
pub use wait::{retry, wait, wait_for, wait_for_field, wait_for_info, wait_until, wait_with};
