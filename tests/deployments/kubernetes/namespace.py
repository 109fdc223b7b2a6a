"""The suite's namespace: its Secrets, its pods and its Jobs."""

import base64
import json
import ssl
import tempfile
from dataclasses import dataclass
from typing import Any

from commands import require, run, wait
from resp import SERVER_NAME

Json = dict[str, Any]

# Marks a namespace that the suite has created. On a pod, its value is the namespace.
OWNER_LABEL = "almandine/test-suite"
TLS_SECRET = "tls"


@dataclass(frozen=True)
class Pod:
    name: str
    uid: str
    host: str | None
    address: str | None
    image: str
    revision: str | None
    restarts: int
    is_ready: bool
    is_unschedulable: bool
    # The end of the grace period, if the pod has been deleted.
    deleted_at: str | None

    @staticmethod
    def parse(pod: Json) -> Pod:
        metadata, status = pod["metadata"], pod["status"]
        conditions = {it["type"]: it for it in status.get("conditions", [])}
        return Pod(
            name=metadata["name"],
            uid=metadata["uid"],
            host=pod["spec"].get("nodeName"),
            address=status.get("podIP"),
            image=pod["spec"]["containers"][0]["image"],
            revision=metadata["labels"].get("controller-revision-hash"),
            restarts=sum(it["restartCount"] for it in status.get("containerStatuses", [])),
            is_ready=conditions.get("Ready", {}).get("status") == "True" and "deletionTimestamp" not in metadata,
            is_unschedulable=conditions.get("PodScheduled", {}).get("reason") == "Unschedulable",
            deleted_at=metadata.get("deletionTimestamp"),
        )


@dataclass(frozen=True)
class Namespace:
    name: str
    # The limit of each wait and each Helm command, in seconds.
    timeout: int

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return run("kubectl", "--namespace", self.name, *arguments, stdin=stdin)

    def helm(self, *arguments: str, stdin: str = "") -> str:
        return run("helm", "--namespace", self.name, *arguments, stdin=stdin)

    def get(self, *arguments: str) -> Json:
        result: Json = json.loads(self.kubectl("get", "--output=json", *arguments))
        return result

    def add(self, version: str, kind: str, name: str, spec: Json) -> None:
        manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
        self.kubectl("create", "--filename=-", stdin=json.dumps(manifest))

    def open(self) -> None:
        """Creates the namespace, unless an earlier run has left it."""
        if self.kubectl("get", "namespace", self.name, "--ignore-not-found"):
            labels = self.get("namespace", self.name)["metadata"]["labels"]
            require(OWNER_LABEL in labels, f"the suite has not created the namespace {self.name}; choose another name")
            return
        self.kubectl("create", "namespace", self.name)
        self._add_certificate()
        self.kubectl(
            "label", "namespace", self.name, f"{OWNER_LABEL}=true", "pod-security.kubernetes.io/enforce=restricted"
        )

    def _add_certificate(self) -> None:
        new = (
            "openssl",
            "req",
            "-x509",
            "-nodes",
            "-days",
            "30",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
        )
        with tempfile.TemporaryDirectory() as folder:
            ca, ca_key, certificate, key = (f"{folder}/{it}" for it in ("ca.crt", "ca.key", "tls.crt", "tls.key"))
            run(*new, "-subj", "/CN=Test CA", "-out", ca, "-keyout", ca_key, "-addext", "keyUsage=keyCertSign")
            extensions = (
                "basicConstraints=CA:FALSE",
                "extendedKeyUsage=serverAuth,clientAuth",
                f"subjectAltName=DNS:{SERVER_NAME}",
            )
            flags = [word for it in extensions for word in ("-addext", it)]
            run(
                *new,
                "-subj",
                f"/CN={SERVER_NAME}",
                "-out",
                certificate,
                "-keyout",
                key,
                "-CA",
                ca,
                "-CAkey",
                ca_key,
                *flags,
            )
            self.kubectl(
                "create", "secret", "generic", TLS_SECRET, *(f"--from-file={it}" for it in (ca, certificate, key))
            )

    def secret(self, name: str, key: str) -> str:
        return base64.b64decode(self.get("secret", name)["data"][key]).decode()

    def tls(self) -> ssl.SSLContext:
        return ssl.create_default_context(cadata=self.secret(TLS_SECRET, "ca.crt"))

    def finish_job(self, name: str) -> None:
        """Waits until a Job has succeeded, and deletes it."""

        def has_succeeded() -> bool:
            status = self.get("job", name)["status"]
            require(not status.get("failed"), f"a pod of the Job {name} has failed")
            return bool(status.get("succeeded"))

        wait(f"the Job {name}", self.timeout, has_succeeded)
        self.kubectl("delete", "job", name)
