//! Runs the containers and probes of a pod template as local processes.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::manifest::{Image, Manifest, bytes, list, text, texts};
use super::network::{Host, Network};
use crate::authority::CertificateAuthority;
use crate::process::{Directory, build, probe_passes, spawn, wait_for, wait_until};
use crate::sys;

/// Pods are assigned to this many Kubernetes nodes in turn.
const HOSTS: usize = 3;
const PROBE_PERIOD: Duration = Duration::from_millis(100);

pub(super) struct Kubelet<'a> {
    network: &'a Network,
    /// Its directory stands for the volume of the TLS Secret.
    authority: CertificateAuthority,
    /// The volume of the release's Secret.
    secrets: Directory,
    pub(super) image: Image,
    /// The limit for a probe to pass, or for a process to exit.
    pub(super) timeout: Duration,
}

/// One instance of a pod.
pub(super) struct Pod {
    host: Host,
    node_name: String,
    spec: Value,
    /// The data of each ConfigMap when the pod was created.
    config_maps: BTreeMap<String, Value>,
}

/// An HTTP probe of a pod.
#[derive(Clone)]
pub(super) struct Probe {
    address: SocketAddr,
    path: String,
    timeout: Duration,
}

/// A process in a container, killed on drop.
pub(super) struct Process {
    child: Child,
    command: String,
    /// The working directory, unless that is a volume.
    scratch: Option<Directory>,
}

/// Returns the test value for a key of the release's Secret.
pub(super) fn secret(key: &str) -> String {
    format!("{key}-of-a-test")
}

/// Returns the output of the processes that ran in `dir`.
pub(super) fn read_log(dir: &Directory) -> String {
    String::from_utf8_lossy(&std::fs::read(dir.path("log")).unwrap_or_default()).into_owned()
}

/// Like [`wait_until`], for a check that is too expensive to repeat every few milliseconds.
pub(super) fn probe_until(timeout: Duration, mut passes: impl FnMut() -> bool) -> bool {
    let mut due = Instant::now();
    wait_until(timeout, || {
        if Instant::now() < due {
            return false;
        }
        let has_passed = passes();
        due = Instant::now() + PROBE_PERIOD;
        has_passed
    })
}

impl<'a> Kubelet<'a> {
    pub(super) fn new(network: &'a Network, timeout: Duration) -> Self {
        let authority = CertificateAuthority::new();
        authority.issue("tls");
        let secrets = Directory::new();
        for key in ["password", "cluster-secret"] {
            std::fs::write(secrets.path(key), secret(key)).expect("write the Secret");
        }
        Kubelet {
            network,
            authority,
            secrets,
            image: Image::read(),
            timeout,
        }
    }

    /// Creates a pod at a new address from the template of `owner`, a StatefulSet or a Job.
    pub(super) fn create_pod(
        &self,
        manifest: &Manifest,
        owner: &Value,
        ordinal: usize,
    ) -> Result<Pod, String> {
        let entry = |map: &Value| (text(map, "/metadata/name").to_owned(), map["data"].clone());
        Ok(Pod {
            host: self.network.add()?,
            node_name: format!("host-{}", ordinal % HOSTS),
            spec: owner["spec"]["template"]["spec"].clone(),
            config_maps: manifest.all("ConfigMap").map(entry).collect(),
        })
    }

    /// Starts a container with `dir` as its working directory.
    pub(super) fn start(
        &self,
        pod: &Pod,
        container: &Value,
        dir: &Directory,
    ) -> Result<Process, String> {
        assert!(
            container["command"].is_null(),
            "the entrypoint is overridden"
        );
        let entrypoint = self.image.entrypoint.iter().map(String::as_str);
        let words: Vec<&str> = entrypoint.chain(texts(container, "/args")).collect();
        self.spawn(pod, container, &words, dir)
    }

    /// Starts an additional process in the main container.
    pub(super) fn exec(&self, pod: &Pod, words: &[&str]) -> Result<Process, String> {
        Process::in_scratch(|dir| self.spawn(pod, pod.container(), words, dir))
    }

    fn spawn(
        &self,
        pod: &Pod,
        container: &Value,
        words: &[&str],
        dir: &Directory,
    ) -> Result<Process, String> {
        assert_eq!(
            words[0], self.image.entrypoint[0],
            "the image has only one program"
        );
        let mounted = |word: &str| {
            list(container, "/volumeMounts")
                .iter()
                .fold(word.to_owned(), |word, mount| {
                    let volume = match text(mount, "/name") {
                        "tls" => self.authority.path(""),
                        "auth" => self.secrets.path("").display().to_string(),
                        _ => return word,
                    };
                    word.replace(&format!("{}/", text(mount, "/mountPath")), &volume)
                })
        };
        let args = words[1..].iter().map(|word| mounted(word));
        let env = list(container, "/env").iter().map(|variable| {
            let value = variable["value"]
                .as_str()
                .map_or_else(|| pod.resolve(container, &variable["valueFrom"]), mounted);
            (text(variable, "/name"), value)
        });
        let log = || {
            File::options()
                .create(true)
                .append(true)
                .open(dir.path("log"))
                .map_err(|error| error.to_string())
        };
        let mut command = pod.host.command(build::almandine());
        command
            .args(args)
            .envs(&self.image.env)
            .envs(env)
            .current_dir(dir.path(""))
            .stdout(log()?)
            .stderr(log()?);
        Ok(Process {
            child: spawn(command, None).map_err(|error| error.to_string())?,
            command: words.join(" "),
            scratch: None,
        })
    }

    /// Runs the Jobs of a Helm event, such as `pre-upgrade`, with the retries that they allow. `back_off` runs before
    /// each retry.
    pub(super) fn run_hooks(
        &self,
        manifest: &Manifest,
        event: &str,
        back_off: impl Fn() -> Result<(), String>,
    ) -> Result<(), String> {
        let is_due = |job: &&Value| {
            text(job, "/metadata/annotations/helm.sh~1hook")
                .split(',')
                .any(|name| name == event)
        };
        for job in manifest.all("Job").filter(is_due) {
            let mut result = self.run_job(manifest, job);
            for _ in 0..job["spec"]["backoffLimit"].as_u64().unwrap_or(0) {
                result = result.or_else(|reason| {
                    eprintln!("retrying {event}: {reason}");
                    back_off()?;
                    self.run_job(manifest, job)
                });
            }
            result?;
        }
        Ok(())
    }

    fn run_job(&self, manifest: &Manifest, job: &Value) -> Result<(), String> {
        let pod = self.create_pod(manifest, job, 0)?;
        for container in list(&pod.spec, "/initContainers")
            .iter()
            .chain(list(&pod.spec, "/containers"))
        {
            Process::in_scratch(|dir| self.start(&pod, container, dir))?.succeed(self.timeout)?;
        }
        Ok(())
    }
}

impl Pod {
    pub(super) fn address(&self) -> Ipv4Addr {
        self.host.address
    }

    /// Returns the main container.
    pub(super) fn container(&self) -> &Value {
        &self.spec["containers"][0]
    }

    /// Returns a probe of the main container, such as `readinessProbe`.
    pub(super) fn probe(&self, name: &str) -> Probe {
        let probe = &self.container()[name];
        let port = list(self.container(), "/ports")
            .iter()
            .find(|port| port["name"] == probe["httpGet"]["port"])
            .and_then(|port| u16::try_from(port["containerPort"].as_u64()?).ok())
            .expect("the probe refers to a named container port");
        Probe {
            address: (self.address(), port).into(),
            path: text(probe, "/httpGet/path").to_owned(),
            timeout: Duration::from_secs(probe["timeoutSeconds"].as_u64().unwrap_or(1)),
        }
    }

    /// Evaluates the `valueFrom` of an environment variable.
    fn resolve(&self, container: &Value, source: &Value) -> String {
        if let Some(reference) = source.get("secretKeyRef") {
            secret(text(reference, "/key"))
        } else if let Some(reference) = source.get("configMapKeyRef") {
            let data = &self.config_maps[text(reference, "/name")];
            text(&data[text(reference, "/key")], "").to_owned()
        } else if let Some(reference) = source.get("resourceFieldRef") {
            let resource = text(reference, "/resource").replace('.', "/");
            bytes(text(container, &format!("/resources/{resource}"))).to_string()
        } else {
            match text(source, "/fieldRef/fieldPath") {
                "spec.nodeName" => self.node_name.clone(),
                "status.podIP" => self.address().to_string(),
                other => panic!("unsupported fieldPath {other}"),
            }
        }
    }
}

impl Probe {
    pub(super) fn passes(&self) -> bool {
        probe_passes(self.address, &self.path, self.timeout)
    }
}

impl Process {
    fn in_scratch(
        start: impl FnOnce(&Directory) -> Result<Process, String>,
    ) -> Result<Process, String> {
        let dir = Directory::new();
        let mut process = start(&dir)?;
        process.scratch = Some(dir);
        Ok(process)
    }

    pub(super) fn signal(&self, signal: i32) -> Result<(), String> {
        sys::signal(self.child.id(), signal).map_err(|error| error.to_string())
    }

    /// Returns `None` if the process still runs after `timeout`.
    pub(super) fn wait(&mut self, timeout: Duration) -> Option<ExitStatus> {
        wait_for(timeout, || self.child.try_wait().ok().flatten())
    }

    /// Waits for a successful exit. Returns the output, unless that went to a volume.
    pub(super) fn succeed(mut self, timeout: Duration) -> Result<String, String> {
        let status = self.wait(timeout);
        let output = self.scratch.as_ref().map(read_log).unwrap_or_default();
        match status {
            Some(status) if status.success() => Ok(output),
            Some(status) => Err(format!("{}: {status}\n{output}", self.command)),
            None => Err(format!("{}: timed out\n{output}", self.command)),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
