"""A Helm release of the chart, and connections to its Services."""

import json
from contextlib import closing
from dataclasses import dataclass, replace
from functools import cached_property
from ssl import SSLContext

from commands import CommandFailure, Failure, note, require, wait
from namespace import Json, Namespace, Pod
from resp import Connection, Reply, text


def merge(base: Json, changes: Json) -> Json:
    merged = dict(base)
    for key, value in changes.items():
        merged[key] = merge(base.get(key, {}), value) if isinstance(value, dict) else value
    return merged


def image_values(image: str) -> Json:
    repository, _, tag = image.rpartition(":")
    return {"image": {"repository": repository, "tag": tag}}


@dataclass(frozen=True)
class Release:
    """A release with a chart and values. `changed` describes another revision of the same release."""

    namespace: Namespace
    name: str
    chart: str
    values: Json

    def changed(self, values: Json) -> Release:
        return replace(self, values=merge(self.values, values))

    @property
    def image(self) -> str:
        return "{repository}:{tag}".format(**self.values["image"])

    @property
    def selector(self) -> str:
        return f"--selector=app.kubernetes.io/name={self.name}"

    @property
    def services(self) -> list[str]:
        """The Services that take writes from any client."""
        if self.values["mode"] == "standalone":
            return [self.name]
        return [f"{self.name}-endpoint"] + ([f"{self.name}-primary"] if self.values["proxy"]["enabled"] else [])

    def helm(self, verb: str, *arguments: str, stdin: str = "") -> None:
        note(f"helm {verb} {self.name}")
        self.namespace.helm(verb, self.name, *arguments, f"--timeout={self.namespace.timeout}s", stdin=stdin)

    def is_installed(self) -> bool:
        return self.name in self.namespace.helm("list", "--short").split()

    def status(self) -> Json:
        status: Json = json.loads(self.namespace.helm("status", self.name, "--output=json"))
        return status

    def apply(self, *flags: str) -> None:
        self.helm("upgrade", self.chart, "--install", "--values=-", *flags, stdin=json.dumps(self.values))

    def deploy(self) -> None:
        """Installs or upgrades the release unless it already has these values, and waits for its pods."""
        status = self.status() if self.is_installed() else None
        if not status or status["info"]["status"] != "deployed" or status["config"] != self.values:
            self.apply()
        self.wait_until_ready()

    def require_refusal(self, reason: str) -> None:
        """Requires that an upgrade to these values fails with the reason, before its timeout, and stops no pod."""
        before, template = self.processes(), self.statefulset()["spec"]["template"]
        try:
            self.apply()
        except CommandFailure as failure:
            require(reason in failure.output, f"Helm's output lacks {reason!r}:\n{failure.output}")
            require("deadline exceeded" not in failure.output, f"Helm waited for its timeout:\n{failure.output}")
            note("refused: " + next(line for line in failure.output.splitlines() if reason in line))
        else:
            raise Failure("Helm accepted the upgrade")
        require(self.statefulset()["spec"]["template"] == template, "the refused upgrade changed the StatefulSet")
        self.require_running(before)

    def passes_pre_sync(self) -> bool:
        """Runs the Job that checks these values as Argo CD would, which renders the chart without `lookup`."""
        arguments = "template", self.name, self.chart, "--values=-", "--show-only=templates/check.yaml"
        documents = self.namespace.helm(*arguments, stdin=json.dumps(self.values)).split("---\n")
        job = f"job/{self.name}-check"
        self.namespace.kubectl("delete", job, "--ignore-not-found")
        self.namespace.kubectl("create", "--filename=-", stdin=next(it for it in documents if "hook: PreSync" in it))

        def outcome() -> str | None:
            status = self.namespace.get(job)["status"]
            return next((it for it in ("succeeded", "failed") if status.get(it)), None)

        has_passed = wait(job, self.namespace.timeout, outcome) == "succeeded"
        note(self.namespace.kubectl("logs", job, "--container=memory"))
        return has_passed

    def statefulset(self) -> Json:
        return self.namespace.get("statefulset", self.name)

    def pods(self) -> list[Pod]:
        return [Pod.parse(it) for it in self.namespace.get("pods", self.selector)["items"]]

    def processes(self) -> set[tuple[str, str, int]]:
        """Identifies the running containers."""
        return {(pod.name, pod.uid, pod.restarts) for pod in self.pods() if not pod.deleted_at}

    def require_running(self, processes: set[tuple[str, str, int]]) -> None:
        stopped = sorted(name for name, _, _ in processes - self.processes())
        require(not stopped, f"these pods have stopped or restarted: {stopped}")

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            live, pods = self.statefulset(), self.pods()
            return (
                live["status"].get("observedGeneration") == live["metadata"]["generation"]
                and len(pods) == live["spec"]["replicas"]
                and all(pod.is_ready and pod.revision == live["status"]["updateRevision"] for pod in pods)
            )

        wait(f"the pods of {self.name} to be ready", self.namespace.timeout, is_ready)

    def wait_for_successor(self, old: Pod) -> Pod:
        """Returns the pod that replaces `old`, once the scheduler has placed it or has found no host."""

        def find() -> Pod | None:
            successors = (it for it in self.pods() if it.name == old.name and it.uid != old.uid)
            return next((it for it in successors if it.host or it.is_unschedulable), None)

        return wait(f"the replacement of {old.name}", self.namespace.timeout, find)

    @property
    def password(self) -> str:
        return self.namespace.secret(self.name, "password")

    @cached_property
    def tls(self) -> SSLContext | None:
        return self.namespace.tls() if "tls" in self.values else None

    def connect(self, service: str, port: int = 6379) -> Connection:
        # A reinstallation deletes the Service, and gives the next one another address.
        address = self.namespace.kubectl(
            "get", "service", service, "--ignore-not-found", "--output=jsonpath={.spec.clusterIP}"
        )
        if not address:
            raise ConnectionError(f"the Service {service} does not exist")
        connection = Connection(address, port, self.tls)
        try:
            connection.call("AUTH", self.password)
        except OSError:
            connection.close()
            raise
        return connection

    def query(self, service: str, *words: str, port: int = 6379) -> Reply:
        """Repeats a command that only reads until it succeeds."""

        def attempt() -> list[Reply]:
            with closing(self.connect(service, port)) as connection:
                return [connection.call(*words)]

        return wait(f"a reply to {words[0]} from {service}", self.namespace.timeout, attempt)[0]

    def info(self, field: str) -> int:
        lines = text(self.query(self.services[0], "INFO")).splitlines()
        return int(dict(line.split(":", 1) for line in lines if ":" in line)[field])

    def primary(self) -> Pod:
        """Finds a group's primary as a Sentinel client does."""

        def find() -> Pod | None:
            reply = self.query(self.name, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster", port=26379)
            return next((it for it in self.pods() if isinstance(reply, list) and it.address == text(reply[0])), None)

        return wait("Sentinel to name a pod", self.namespace.timeout, find)


def discard(namespace: Namespace, name: str) -> None:
    """Removes a release with its data. Its pods get no time to hand over."""
    selector = f"--selector=app.kubernetes.io/name={name}"
    namespace.helm("uninstall", name)
    namespace.kubectl("delete", "pods,persistentvolumeclaims", selector, "--grace-period=1", "--wait=false")
