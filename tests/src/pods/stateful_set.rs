//! The pods of a StatefulSet, with their volumes, DNS names and Service endpoints.

use std::ops::Range;

use serde_json::Value;

use super::dns::{DOMAIN, NameTable};
use super::kubelet::{Kubelet, Pod, Process, probe_until, read_log};
use super::manifest::{Manifest, text, texts};
use super::services::Services;
use crate::process::{Directory, assert_no_warnings, unexpected_warnings};

/// Warnings that are normal while peers stop and restart. A former primary "quarantines" data that its successor lacks
/// by saving it to a file.
const EXPECTED_WARNINGS: [&str; 10] = [
    "Connection with master lost",
    "Connection with replica lost",
    "Cannot reach a seed",
    "Cannot resolve a cluster seed",
    "The AOF ends with an incomplete command",
    "Quarantined writes",
    "Quarantined a snapshot",
    "The shard waits for the node that has its data",
    "No quorum of the voters is reachable",
    "the shard is left without a primary",
];

pub(super) struct StatefulSet<'a> {
    kubelet: &'a Kubelet<'a>,
    names: &'a NameTable,
    services: &'a Services,
    /// By ordinal. A member that was scaled away keeps its volume.
    members: Vec<Member>,
}

struct Member {
    /// `None` while the pod is stopped.
    server: Option<Process>,
    /// Outlives the server, so that its final packets are still delivered.
    pod: Pod,
    name: String,
    dns_name: String,
    volume: Directory,
}

impl<'a> StatefulSet<'a> {
    pub(super) fn new(
        kubelet: &'a Kubelet<'a>,
        names: &'a NameTable,
        services: &'a Services,
    ) -> Self {
        StatefulSet {
            kubelet,
            names,
            services,
            members: Vec::new(),
        }
    }

    /// Returns the ordinals up to that of the last running pod.
    pub(super) fn ordinals(&self) -> Range<usize> {
        let last = self
            .members
            .iter()
            .rposition(|member| member.server.is_some());
        0..last.map_or(0, |last| last + 1)
    }

    /// Starts or deletes pods, all at once, until the set has the size in `manifest`.
    pub(super) fn apply(&mut self, manifest: &Manifest) -> Result<(), String> {
        let wanted = manifest.one("StatefulSet")["spec"]["replicas"].as_u64();
        let (wanted, running) = (
            wanted.expect("spec.replicas is set") as usize,
            self.ordinals().end,
        );
        self.delete(wanted..running.max(wanted))?;
        (running..wanted).try_for_each(|ordinal| self.start(manifest, ordinal))
    }

    /// Starts a pod at a new address, and waits for its startup probe. That must pass without any peer.
    pub(super) fn start(&mut self, manifest: &Manifest, ordinal: usize) -> Result<(), String> {
        let set = manifest.one("StatefulSet");
        let pod = self.kubelet.create_pod(manifest, set, ordinal)?;
        assert_eq!(
            text(pod.container(), "/volumeMounts/0/mountPath"),
            self.kubelet.image.workdir
        );
        if let Some(member) = self.members.get_mut(ordinal) {
            member.pod = pod;
        } else {
            let name = format!("{}-{ordinal}", text(set, "/metadata/name"));
            let dns_name = format!("{name}.{}.{DOMAIN}", text(set, "/spec/serviceName"));
            self.members.push(Member {
                server: None,
                pod,
                name,
                dns_name,
                volume: Directory::new(),
            });
        }
        let member = &mut self.members[ordinal];
        self.names.set(&member.dns_name, member.pod.address());
        member.server = Some(self.kubelet.start(
            &member.pod,
            member.pod.container(),
            &member.volume,
        )?);
        let mut labels = set["spec"]["template"]["metadata"]["labels"].clone();
        labels["statefulset.kubernetes.io/pod-name"] = member.name.as_str().into();
        self.services.add_endpoint(&member.pod, labels);
        self.wait_for_probe(ordinal, "startupProbe")
    }

    /// Starts the preStop hook of a pod, if it has one.
    pub(super) fn pre_stop(&self, ordinal: usize) -> Result<Option<Process>, String> {
        let pod = &self.members[ordinal].pod;
        let command = texts(pod.container(), "/lifecycle/preStop/exec/command");
        (!command.is_empty())
            .then(|| self.kubelet.exec(pod, &command))
            .transpose()
    }

    /// Returns the output of `almandine status --json` in the first pod, once the deployment is healthy.
    pub(super) fn status(&self) -> Result<Value, String> {
        let command = [
            &self.kubelet.image.entrypoint[0],
            "status",
            "--json",
            "--wait=60",
        ];
        let output = self
            .kubelet
            .exec(&self.members[0].pod, &command)?
            .succeed(self.kubelet.timeout)?;
        serde_json::from_str(&output).map_err(|error| format!("{error}: {output}"))
    }

    /// Deletes pods together: runs their preStop hooks, and then sends SIGTERM. Both must end in success.
    pub(super) fn delete(&mut self, ordinals: Range<usize>) -> Result<(), String> {
        for ordinal in ordinals.clone() {
            if let Some(hook) = self.pre_stop(ordinal)? {
                hook.succeed(self.kubelet.timeout)?;
            }
        }
        self.stop(ordinals, libc::SIGTERM)
    }

    /// Sends `signal` to the servers of these pods, and waits until they have exited.
    pub(super) fn stop(&mut self, ordinals: Range<usize>, signal: i32) -> Result<(), String> {
        let mut stopping = Vec::new();
        for member in self
            .members
            .iter_mut()
            .take(ordinals.end)
            .skip(ordinals.start)
        {
            let server = member
                .server
                .take()
                .ok_or(format!("{} is not running", member.name))?;
            server.signal(signal)?;
            stopping.push((member, server));
        }
        for (member, server) in stopping {
            if signal != libc::SIGKILL {
                server.succeed(self.kubelet.timeout)?;
            }
            self.names.remove(&member.dns_name);
            self.services.remove_endpoint(&member.pod);
        }
        Ok(())
    }

    pub(super) fn wait_until_ready(&self, ordinals: Range<usize>) -> Result<(), String> {
        for ordinal in ordinals {
            self.wait_for_probe(ordinal, "readinessProbe")?;
            self.wait_for_probe(ordinal, "livenessProbe")?;
        }
        Ok(())
    }

    pub(super) fn count_ready(&self, ordinals: Range<usize>) -> usize {
        let is_ready = |member: &&Member| member.pod.probe("readinessProbe").passes();
        self.members[ordinals].iter().filter(is_ready).count()
    }

    fn wait_for_probe(&self, ordinal: usize, name: &str) -> Result<(), String> {
        let probe = self.members[ordinal].pod.probe(name);
        match probe_until(self.kubelet.timeout, || probe.passes()) {
            true => Ok(()),
            false => Err(format!("pod {ordinal} fails its {name}")),
        }
    }

    /// Returns the logs of all pods, for failure messages.
    pub(super) fn logs(&self) -> String {
        let log = |member: &Member| format!("--- {}:\n{}", member.name, read_log(&member.volume));
        self.members.iter().map(log).collect()
    }

    /// # Panics
    /// If a pod has logged an unexpected warning.
    pub(super) fn assert_no_warnings(&self) {
        let logs = self.logs();
        let warnings = unexpected_warnings(&logs, &EXPECTED_WARNINGS);
        if !warnings.is_empty() {
            eprintln!("{logs}");
        }
        assert_no_warnings(&warnings, "the pod logs");
    }
}
