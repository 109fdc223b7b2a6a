"""Checks that a rolling update replaces one pod at a time."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile

from commands import require, wait
from namespace import Pod
from release import Release


@contextmanager
def rolling_update(release: Release) -> Iterator[None]:
    """Requires that the block replaces all pods, and deletes none before the previous replacement has been ready."""
    old = {pod.uid for pod in release.pods()}
    watch = ["kubectl", "--namespace", release.namespace.name, "get", "pods", release.selector, "--watch"]
    with NamedTemporaryFile() as log, subprocess.Popen([*watch, '--output=jsonpath={@}{"\\n"}'], stdout=log) as kubectl:

        def changes() -> list[Pod]:
            require(kubectl.poll() is None, "kubectl has stopped watching the pods")
            *lines, _unfinished = Path(log.name).read_bytes().split(b"\n")
            return [Pod.parse(json.loads(line)) for line in lines]

        def are_all_replaced() -> bool:
            return len({pod.name for pod in changes() if pod.uid not in old and pod.is_ready}) == len(old)

        try:
            wait("kubectl to watch the pods", release.namespace.timeout, changes)
            yield
            wait("the replacement of all pods", release.namespace.timeout, are_all_replaced)
            history = changes()
        finally:
            kubectl.terminate()
    down: set[str] = set()
    for pod in history:
        if pod.uid in old and pod.deleted_at:
            down.add(pod.name)
        elif pod.uid not in old and pod.is_ready:
            down.discard(pod.name)
        require(len(down) <= 1, f"the update took down {sorted(down)} at the same time")
        require(pod.uid in old or pod.restarts == 0, f"the new {pod.name} has crashed")
