"""The cases that need one host. Each first deploys the values that it starts from, so it also runs alone.

In every case a client appends consecutive numbers through a Service. An acknowledged number must be stored once, at
the offset that its reply gave. A refused one must be absent, and one with an unknown outcome may be stored at most
once.

- standalone, group, cluster, each also with -tls; proxy: The installation accepts writes.
- memory: A cache whose request is its limit evicts. An upgrade to less memory than its data is refused.
- upgrade: An upgrade from --old-chart and --old-image, and its rollback, replace one pod at a time.
- rolling-update: So does a change of a parameter, with TLS.
- reinstall: A new release has the data of the old volumes.
- password: With TLS and HTTPS, a changed password survives an upgrade, a rollback and a reinstallation.
- readiness: The Services have an address after two pods restart while the third is unschedulable.
- bad-parameter: Helm shows the reason and stops no pod. An upgrade repairs a broken release.
- scale-group, scale-cluster: Scaling out and in restarts no other pod.
- backup: The CronJob's backup, in the bucket of the --s3-* options, restores into another release.
- power-cut: Writes resume. The dead host's pod stays until the host is tainted as out of service.
- drain: The disruption budget holds. A pod with a local volume moves once its claim is deleted.
"""

import json
import os
import secrets
from argparse import Namespace as Options
from contextlib import closing
from dataclasses import replace

from commands import note, require, wait
from counter import counting
from namespace import Json, Pod
from pacing import rolling_update
from release import Release, image_values
from resp import Connection, ErrorReply

MIB = 1 << 20


def memory(size: str) -> Json:
    return {"resources": {"requests": {"memory": size}, "limits": {"memory": size}}}


def install(release: Release, _: Options) -> None:
    release.deploy()
    with counting(release):
        if release.values["mode"] == "group":
            note(f"Sentinel names {release.primary().name}")


def add_proxy(release: Release, options: Options) -> None:
    install(release.changed({"proxy": {"enabled": True, "replicas": 1}}), options)


def roll(release: Release, _: Options) -> None:
    release.deploy()
    with counting(release), rolling_update(release):
        release.changed({"config": {"slowlog-max-len": 77}}).deploy()
    reply = release.query(release.name, "CONFIG", "GET", "slowlog-max-len")
    require(reply == [b"slowlog-max-len", b"77"], f"the new parameter is not in effect: {reply!r}")


def upgrade_and_roll_back(release: Release, options: Options) -> None:
    values = {key: value for key, value in release.values.items() if key != "backup"}
    old = replace(release, chart=options.old_chart, values=values).changed(image_values(options.old_image))
    old.deploy()
    revision = old.status()["version"]
    with counting(release):
        with rolling_update(release):
            release.deploy()
        require({pod.image for pod in release.pods()} == {release.image}, "the upgrade did not change the image")
        with rolling_update(old):
            old.helm("rollback", str(revision))
            old.wait_until_ready()
        require({pod.image for pod in old.pods()} == {old.image}, "the rollback did not restore the image")


def reinstall(release: Release, _: Options) -> None:
    # Any revision will do, so after a rollback the volumes are those of the earlier release.
    if not release.is_installed():
        release.deploy()
    with counting(release):
        release.helm("uninstall")
        wait("the pods to stop", release.namespace.timeout, lambda: not release.pods())
        release.deploy()


def accepts(release: Release, password: str) -> list[bool]:
    """Whether each pod accepts the password. A pod that cannot be reached raises OSError."""

    def asks(pod: Pod) -> bool:
        with closing(Connection(pod.address or "", 6379, release.tls)) as connection:
            try:
                connection.call("AUTH", password)
            except ErrorReply:
                return False
            return True

    return [asks(pod) for pod in release.pods()]


def change_password(release: Release) -> None:
    """Follows the three steps of the guide."""
    old, new, timeout = release.password, secrets.token_hex(16), release.namespace.timeout

    def patch(change: Json) -> None:
        release.namespace.kubectl("patch", "secret", release.name, "--patch", json.dumps(change))

    def has_switched(pod: Pod) -> bool:
        with closing(Connection(pod.address or "", 6379, release.tls)) as connection:
            connection.call("AUTH", new)
            return connection.call("CONFIG", "GET", "requirepass") == [b"requirepass", new.encode()]

    note("changing the password")
    patch({"stringData": {"password-accepted": f"{old}\n{new}"}})
    wait("the pods to accept the new password", timeout, lambda: all(accepts(release, new)))
    patch({"stringData": {"password": new}})
    wait("the pods to use the new password", timeout, lambda: all(has_switched(pod) for pod in release.pods()))
    patch({"data": {"password-accepted": None}})
    wait("the pods to refuse the old password", timeout, lambda: not any(accepts(release, old)))


def keep_changed_password(release: Release, options: Options) -> None:
    """An upgrade, a rollback to the revision before the change, and a reinstallation must keep a changed password."""
    release.deploy()
    old, revision = release.password, release.status()["version"]
    with counting(release):
        change_password(release)
        new = release.password
        release.changed({"config": {"slowlog-max-len": 77}}).deploy()
        release.helm("rollback", str(revision))
        release.wait_until_ready()
        require(release.password == new, "the rollback has replaced the password")
    reinstall(release, options)
    require(all(accepts(release, new)) and not any(accepts(release, old)), "a pod does not have the new password")


def scale_group(release: Release, _: Options) -> None:
    release.deploy()
    before = release.processes()
    with counting(release) as counter:
        for replicas in 3, 2:
            release.changed({"group": {"replicas": replicas}}).deploy()
            known = release.query(release.name, "SENTINEL", "REPLICAS", "mymaster", port=26379)
            require(isinstance(known, list) and len(known) == replicas, f"expected {replicas} replicas: {known!r}")
            counter.wait_for_writes()
    release.require_running(before)


def cluster_info(release: Release) -> set[bytes]:
    info = release.query(release.name, "CLUSTER", "INFO")
    return set(info.split()) if isinstance(info, bytes) else set()


def scale_cluster(release: Release, _: Options) -> None:
    release.deploy()
    before = release.processes()
    with counting(release) as counter:
        for shards in 4, 3:
            release.changed({"cluster": {"shards": shards}}).deploy()
            expected = {b"cluster_size:%d" % shards, b"cluster_known_nodes:%d" % shards}
            info = cluster_info(release)
            require(expected <= info, f"expected {shards} shards: {info!r}")
            # On a busy host a lease can lapse for a moment, and the state with it.
            wait("cluster_state:ok", release.namespace.timeout, lambda: b"cluster_state:ok" in cluster_info(release))
            counter.wait_for_writes()
    release.require_running(before)


def patch_statefulset(release: Release, spec: Json) -> None:
    def is_observed() -> bool:
        live = release.statefulset()
        return bool(live["status"]["observedGeneration"] == live["metadata"]["generation"])

    release.namespace.kubectl(
        "patch", "statefulset", release.name, "--type=merge", "--patch", json.dumps({"spec": spec})
    )
    wait("the StatefulSet controller", release.namespace.timeout, is_observed)


def restart_without_one_pod(release: Release, _: Options) -> None:
    """The Services must keep an address when two pods restart while the third cannot be scheduled."""
    release.deploy()
    kubectl = release.namespace.kubectl
    *others, absent = release.pods()
    strategy = release.statefulset()["spec"]["updateStrategy"]
    with counting(release) as counter:
        try:
            # With OnDelete, only the pod that is created meanwhile gets the selector that no host matches.
            nowhere = {"spec": {"nodeSelector": {"almandine/no-such-host": "true"}}}
            patch_statefulset(
                release, {"updateStrategy": {"type": "OnDelete", "rollingUpdate": None}, "template": nowhere}
            )
            kubectl("delete", "pod", absent.name, "--wait=false")
            require(release.wait_for_successor(absent).is_unschedulable, f"{absent.name} was scheduled")
            patch_statefulset(release, {"template": {"spec": {"nodeSelector": None}}})
            counter.wait_for_writes()
            note(f"{absent.name} is unschedulable; restarting the other pods")
            kubectl("delete", "pod", *(pod.name for pod in others), "--wait=false")
            for pod in others:
                release.wait_for_successor(pod)
            counter.wait_for_writes()
            note(f"the endpoint accepts writes, and Sentinel names {release.primary().name}")
            ready = [pod.name for pod in release.pods() if pod.is_ready]
            require(len(ready) < 2, f"the restarted replica must hold up a rolling update, but {ready} are ready")
        finally:
            patch_statefulset(release, {"updateStrategy": strategy, "template": {"spec": {"nodeSelector": None}}})
        kubectl("delete", "pod", absent.name, "--ignore-not-found", "--wait=false")
        release.wait_until_ready()


def refuse_and_repair(release: Release, _: Options) -> None:
    """A bad parameter must be refused with the reason, but the check must not block a repair."""
    release.deploy()
    broken = release.changed({"config": {"maxmemory-policy": "lru"}})
    with counting(release) as counter:
        broken.require_refusal("maxmemory-policy")
        before = {pod.uid for pod in release.pods()}
        broken.apply("--no-hooks")
        wait(
            "a pod to crash",
            release.namespace.timeout,
            lambda: any(it.restarts for it in release.pods() if it.uid not in before),
        )
        counter.wait_for_writes()
        release.deploy()


def evict_and_lower_memory(release: Release, _: Options) -> None:
    """A cache whose request is its limit must evict, and an upgrade must not silently shrink it."""
    release.deploy()
    before = release.processes()
    require(release.info("maxmemory") == 100 * MIB, "maxmemory is not 200 MiB below the limit of 300 MiB")
    with counting(release):
        value = os.urandom(MIB // 8)
        note("writing 400 MiB")
        with closing(release.connect(release.name)) as connection:
            for index in range(400 * 8):
                # Only keys with a TTL are evicted, which spares those of the counter.
                connection.call("SET", f"cached:{index}", value, "EX", "86400")
        require(release.info("evicted_keys") > 0, "the cache has evicted nothing")
        release.require_running(before)
        smaller = release.changed(memory("264Mi"))
        smaller.require_refusal("maxmemory")
        locked_out = {"auth": {"existingSecret": "not-created-yet"}}
        smaller.changed(locked_out).require_refusal("no node could be checked")
        require(not smaller.changed(locked_out).passes_pre_sync(), "Argo CD would lower maxmemory without a check")
        require(release.changed(locked_out).passes_pre_sync(), "Argo CD could not change only the Secret")
        smaller.changed({"config": {"maxmemory": "60mb"}}).deploy()
        require(release.info("maxmemory") == 60 * MIB, "config.maxmemory is not in effect")
