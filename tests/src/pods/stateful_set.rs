//! A StatefulSet: its pods are started as kubelet would start them.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, ExitStatus};
use std::time::Duration;

use serde_json::Value;

use super::dns::NameTable;
use super::manifest::{Image, Manifest, bytes, list, text};
use super::network::{Host, Network};
use crate::process::probe_passes;
use crate::process::{Directory, assert_no_warnings, build, spawn, unexpected_warnings, wait_for};
use crate::sys;

/// The DNS suffix of the `default` namespace.
const NAMESPACE: &str = "default.svc.cluster.local";
/// Warnings that are normal while peers stop and restart. A former primary "quarantines" data that its successor lacks
/// by saving it to a file.
const EXPECTED_WARNINGS: [&str; 10] = [
    "Connection with master lost",
    "Connection with replica lost",
    "Slow disk",
    "Cannot resolve a cluster seed",
    "The AOF ends with an incomplete command",
    "Quarantined writes",
    "Quarantined a snapshot",
    "The shard waits for the node that has its data",
    "No quorum of the voters is reachable",
    "the shard is left without a primary",
];
/// The Kubernetes default for `timeoutSeconds`.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct StatefulSet<'a> {
    network: &'a Network,
    names: NameTable,
    image: Image,
    spec: Value,
    domain: String,
    pods: Vec<Pod>,
}

struct Pod {
    name: String,
    /// The pod's persistent volume.
    dir: Directory,
    instance: Option<Instance>,
    /// Kept so that a stopped process's final packets are still delivered.
    previous_host: Option<Host>,
}

struct Instance {
    process: Child,
    host: Host,
}

impl<'a> StatefulSet<'a> {
    /// Creates the set from a manifest without starting any pod.
    pub(super) fn new(
        manifest: &Manifest,
        network: &'a Network,
        names: NameTable,
    ) -> StatefulSet<'a> {
        let set = manifest.one("StatefulSet");
        let count = set.pointer("/spec/replicas").and_then(Value::as_u64);
        let image = Image::read();
        let volume = text(
            set,
            "/spec/template/spec/containers/0/volumeMounts/0/mountPath",
        );
        assert_eq!(
            volume, image.workdir,
            "the volume must be mounted at the working directory"
        );
        let pod = |number| Pod {
            name: format!("{}-{number}", text(set, "/metadata/name")),
            dir: Directory::new(),
            instance: None,
            previous_host: None,
        };
        StatefulSet {
            network,
            names,
            image,
            domain: format!("{}.{NAMESPACE}", text(set, "/spec/serviceName")),
            pods: (0..count.expect("spec.replicas is set")).map(pod).collect(),
            spec: set["spec"]["template"]["spec"].clone(),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.pods.len()
    }

    fn container(&self) -> &Value {
        &self.spec["containers"][0]
    }

    /// Returns the test value for a key of the manifest's Secret.
    fn secret(key: &str) -> String {
        format!("{key}-of-a-test")
    }

    /// Returns the client password.
    pub(super) fn password(&self) -> String {
        let env = self.env("", Ipv4Addr::UNSPECIFIED);
        env.get("ALMANDINE_REQUIREPASS")
            .expect("manifest sets ALMANDINE_REQUIREPASS")
            .clone()
    }

    fn env(&self, pod: &str, address: Ipv4Addr) -> BTreeMap<String, String> {
        let mut env = self.image.env.clone();
        for variable in list(self.container(), "/env") {
            let value = match (variable.get("value"), &variable["valueFrom"]) {
                (Some(value), _) => value.as_str().expect("env value is a string").to_owned(),
                (None, from) if from.get("secretKeyRef").is_some() => {
                    StatefulSet::secret(text(from, "/secretKeyRef/key"))
                }
                (None, from) if from.get("resourceFieldRef").is_some() => {
                    let resource = text(from, "/resourceFieldRef/resource").replace('.', "/");
                    bytes(text(
                        &self.container()["resources"],
                        &format!("/{resource}"),
                    ))
                    .to_string()
                }
                (None, from) => match text(from, "/fieldRef/fieldPath") {
                    "metadata.name" => pod.to_owned(),
                    "status.podIP" => address.to_string(),
                    other => panic!("unsupported fieldPath {other}"),
                },
            };
            env.insert(text(variable, "/name").to_owned(), value);
        }
        env
    }

    /// Starts a pod at a new address.
    ///
    /// # Errors
    /// Fails if it does not start.
    pub(super) fn start(&mut self, number: usize) -> Result<(), String> {
        let host = self.network.add()?;
        let pod = &self.pods[number];
        let container = self.container();
        assert!(
            container.get("command").is_none(),
            "the manifest must not override the image's entrypoint"
        );
        let args = list(container, "/args")
            .iter()
            .map(|arg| arg.as_str().expect("container argument is a string"));
        let log = File::options()
            .create(true)
            .append(true)
            .open(pod.dir.path("log"));
        let log = log.map_err(|error| error.to_string())?;
        let stderr = log.try_clone().map_err(|error| error.to_string())?;
        let mut command = host.command(build::almandine());
        command
            .args(&self.image.entrypoint[1..])
            .args(args)
            .envs(self.env(&pod.name, host.address))
            .current_dir(pod.dir.path(""))
            .stdout(log)
            .stderr(stderr);
        self.names
            .set(&format!("{}.{}", pod.name, self.domain), host.address);
        let process = spawn(command, None).map_err(|error| format!("{}: {error}", pod.name))?;
        let pod = &mut self.pods[number];
        pod.instance = Some(Instance { process, host });
        pod.previous_host = None;
        Ok(())
    }

    /// Stops a pod as Kubernetes does, with SIGTERM and the manifest's grace period.
    ///
    /// # Errors
    /// Fails unless it exits successfully in time.
    pub(super) fn stop(&mut self, number: usize) -> Result<(), String> {
        let grace = self.spec["terminationGracePeriodSeconds"].as_u64();
        let grace = Duration::from_secs(grace.expect("terminationGracePeriodSeconds is set"));
        let status = self.terminate(number, libc::SIGTERM, grace)?;
        match status.success() {
            true => Ok(()),
            false => Err(format!("{}: {status}", self.pods[number].name)),
        }
    }

    /// Kills all pods at once with SIGKILL.
    ///
    /// # Errors
    /// Fails if a pod is not running.
    pub(super) fn kill_all(&mut self) -> Result<(), String> {
        for pod in &self.pods {
            let instance = pod
                .instance
                .as_ref()
                .ok_or(format!("{} is not running", pod.name))?;
            sys::signal(instance.process.id(), libc::SIGKILL).map_err(|error| error.to_string())?;
        }
        let mut all = 0..self.count();
        all.try_for_each(|number| {
            self.terminate(number, libc::SIGKILL, PROBE_TIMEOUT * 10)
                .map(drop)
        })
    }

    fn terminate(
        &mut self,
        number: usize,
        signal: i32,
        grace: Duration,
    ) -> Result<ExitStatus, String> {
        let pod = &mut self.pods[number];
        let mut instance = pod
            .instance
            .take()
            .ok_or(format!("{} is not running", pod.name))?;
        // If it has already exited, the status shows that.
        let _ = sys::signal(instance.process.id(), signal);
        let status = wait_for(grace, || instance.process.try_wait().ok().flatten());
        self.names.remove(&format!("{}.{}", pod.name, self.domain));
        if status.is_none() {
            let _ = instance.process.kill();
            let _ = instance.process.wait();
        }
        pod.previous_host = Some(instance.host);
        status.ok_or(format!("{} did not exit within {grace:?}", pod.name))
    }

    /// Returns whether a pod passes one of the manifest's probes, such as `readinessProbe`.
    pub(super) fn passes_probe(&self, number: usize, probe: &str) -> bool {
        let (container, probe) = (self.container(), &self.container()[probe]);
        let port = text(probe, "/httpGet/port");
        let mut ports = list(container, "/ports").iter();
        let port = ports
            .find(|known| known["name"] == port)
            .and_then(|port| port["containerPort"].as_u64());
        let port = port
            .and_then(|port| u16::try_from(port).ok())
            .expect("probe refers to a named container port");
        let timeout = probe["timeoutSeconds"]
            .as_u64()
            .map_or(PROBE_TIMEOUT, Duration::from_secs);
        let instance = self.pods[number].instance.as_ref();
        let address = instance.map(|instance| SocketAddr::from((instance.host.address, port)));
        address.is_some_and(|address| probe_passes(address, text(probe, "/httpGet/path"), timeout))
    }

    /// Returns the logs of all pods, for failure messages.
    pub(super) fn logs(&self) -> String {
        let log = |pod: &Pod| format!("--- {}:\n{}", pod.name, pod.log());
        self.pods.iter().map(log).collect()
    }
}

impl Pod {
    fn log(&self) -> String {
        let contents = std::fs::read(self.dir.path("log")).unwrap_or_default();
        String::from_utf8_lossy(&contents).into_owned()
    }

    fn unexpected_warnings(&self) -> Vec<String> {
        let found = unexpected_warnings(&self.log(), &EXPECTED_WARNINGS).into_iter();
        found.map(|line| format!("{}: {line}", self.name)).collect()
    }
}

impl Drop for StatefulSet<'_> {
    fn drop(&mut self) {
        for pod in &mut self.pods {
            if let Some(instance) = &mut pod.instance {
                let _ = instance.process.kill();
                let _ = instance.process.wait();
            }
        }
        let unexpected_warnings: Vec<String> = self
            .pods
            .iter()
            .flat_map(Pod::unexpected_warnings)
            .collect();
        if !unexpected_warnings.is_empty() {
            eprintln!("{}", self.logs());
        }
        assert_no_warnings(&unexpected_warnings, "the pod logs");
    }
}
