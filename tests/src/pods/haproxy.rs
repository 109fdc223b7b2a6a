//! HAProxy as configured in `primary.yaml`: a single address that routes to the primary.

use std::process::{Child, Stdio};

use super::dns::NameTable;
use super::manifest::{Manifest, text};
use super::network::{Host, Network};
use crate::process::{Directory, Tool, spawn};

/// A running HAProxy, killed on drop.
pub(super) struct HaProxy {
    process: Child,
    /// A name table containing only the proxy's address.
    pub(super) names: NameTable,
    _host: Host,
    _dir: Directory,
}

impl HaProxy {
    /// Starts HAProxy, or returns `None` if it is missing (see [`Tool::if_installed`]).
    ///
    /// # Errors
    /// Fails if it does not start.
    pub(super) fn start(network: &Network) -> Result<Option<HaProxy>, String> {
        let (Some(_), Some(manifest)) = (Tool::if_installed("haproxy"), Manifest::read("primary"))
        else {
            return Ok(None);
        };
        let (dir, host) = (Directory::new(), network.add()?);
        let file = dir.path("haproxy.cfg");
        let configuration = text(manifest.one("ConfigMap"), "/data/haproxy.cfg");
        std::fs::write(&file, configuration).map_err(|error| error.to_string())?;
        let mut command = host.command("haproxy".as_ref());
        command
            .args(["-db", "-f"])
            .arg(file)
            .env("NAMESPACE", "default");
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let process = spawn(command, None).map_err(|error| format!("haproxy: {error}"))?;
        let names = NameTable::default();
        names.set("almandine-primary", host.address);
        Ok(Some(HaProxy {
            process,
            names,
            _host: host,
            _dir: dir,
        }))
    }
}

impl Drop for HaProxy {
    fn drop(&mut self) {
        // If it has already exited, the writer that uses it has reported that.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
