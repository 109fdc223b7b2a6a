"""The cases that need three hosts. They disturb the host of a group's primary, and put it back."""

import json
import shlex
from argparse import Namespace as Options
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta

from commands import CommandFailure, Failure, note, require, run, wait
from counter import counting
from namespace import OWNER_LABEL, Pod
from release import Release

OUT_OF_SERVICE = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"


def choose_victim(release: Release) -> tuple[Pod, str]:
    """Deploys the group, and returns its primary with that pod's host."""
    release.deploy()
    require(len({pod.host for pod in release.pods()}) == 3, "the group's pods are not on three hosts")
    primary = release.primary()
    assert primary.host
    return primary, primary.host


def is_host_ready(release: Release, host: str) -> bool:
    conditions = release.namespace.get("node", host)["status"]["conditions"]
    return any(it["type"] == "Ready" and it["status"] == "True" for it in conditions)


def wait_until_overdue(release: Release, victim: Pod) -> None:
    """Waits until Kubernetes has deleted the pod and its grace period has long ended. The pod must still exist."""

    def is_overdue() -> bool:
        pod = next((it for it in release.pods() if it.uid == victim.uid), None)
        if not pod:
            raise Failure(f"{victim.name} was removed although its host has no taint")
        # The garbage collector of pods runs every 20 s.
        limit = datetime.now(UTC) - timedelta(seconds=25)
        return pod.deleted_at is not None and datetime.fromisoformat(pod.deleted_at) < limit

    wait(f"the end of the grace period of {victim.name}", release.namespace.timeout, is_overdue)


def cut_power(release: Release, options: Options) -> None:
    victim, host = choose_victim(release)
    kubectl = release.namespace.kubectl
    with counting(release) as counter, ExitStack() as once_restored:
        note(f"cutting the power of {host}, which runs the primary {victim.name}")
        run(*shlex.split(options.cut_power.replace("{}", host)))
        try:
            counter.wait_for_writes()
            note(f"writes have resumed on {release.primary().name}")
            wait_until_overdue(release, victim)
            note(f"{victim.name} stays Terminating; tainting {host}")
            kubectl("taint", "node", host, OUT_OF_SERVICE)
            once_restored.callback(kubectl, "taint", "node", host, OUT_OF_SERVICE + "-")
            successor = release.wait_for_successor(victim)
            require(successor.host != host, f"{victim.name} was scheduled on the dead host")
            note(f"{victim.name} is replaced, and " + (f"runs on {successor.host}" if successor.host else "is Pending"))
            counter.wait_for_writes()
        finally:
            run(*shlex.split(options.restore_power.replace("{}", host)))
        wait(f"{host} to return", release.namespace.timeout, lambda: is_host_ready(release, host))
        once_restored.close()
        release.wait_until_ready()


def require_no_second_eviction(release: Release, pod: Pod) -> None:
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}}
    path = f"/api/v1/namespaces/{release.namespace.name}/pods/{pod.name}/eviction?dryRun=All"
    try:
        release.namespace.kubectl("create", "--raw", path, "--filename=-", stdin=json.dumps(eviction))
    except CommandFailure as failure:
        require("disruption budget" in failure.output, str(failure))
    else:
        raise Failure(f"{pod.name} can be evicted while another pod is down")


def drain(release: Release, _: Options) -> None:
    victim, host = choose_victim(release)
    namespace = release.namespace
    require(not namespace.get("node", host)["spec"].get("unschedulable"), f"{host} is already cordoned")
    with counting(release) as counter:
        note(f"draining {host}, which runs the primary {victim.name}")
        try:
            ours = f"--pod-selector={OWNER_LABEL}={namespace.name}"
            namespace.kubectl("drain", host, ours, "--delete-emptydir-data", f"--timeout={namespace.timeout}s")
            counter.wait_for_writes()
            if release.wait_for_successor(victim).is_unschedulable:
                require_no_second_eviction(release, release.primary())
                note(f"the volume of {victim.name} is local; deleting its claim")
                namespace.kubectl(
                    "delete", f"persistentvolumeclaim/data-{victim.name}", f"pod/{victim.name}", "--wait=false"
                )
            release.wait_until_ready()
            require(all(pod.host != host for pod in release.pods()), f"a pod still runs on {host}")
        finally:
            namespace.kubectl("uncordon", host)
