"""Tests the Helm chart on the cluster that kubectl points to. See "Real Kubernetes" in tests/README.md."""

import argparse
import secrets
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import backups
import cases
import hosts
from commands import Failure
from namespace import OWNER_LABEL, TLS_SECRET, Json, Namespace
from release import Release, discard, image_values, merge

TLS: Json = {"tls": {"existingSecret": TLS_SECRET}}
# Kubernetes would wait five minutes before it deletes the pods of a dead host.
EVICT_SOON = {
    "key": "node.kubernetes.io/unreachable",
    "operator": "Exists",
    "effect": "NoExecute",
    "tolerationSeconds": 5,
}
RELEASES: dict[str, Json] = {
    "cache": {"mode": "standalone", "config": {"maxmemory-policy": "volatile-lru"}, **cases.memory("300Mi")},
    "group": {"mode": "group", "group": {"replicas": 2}},
    "cluster": {"mode": "cluster", "cluster": {"shards": 3, "replicas": 0}},
    "standalone-tls": {"mode": "standalone", **TLS},
    "group-tls": {"mode": "group", **TLS},
    "cluster-tls": {"mode": "cluster", "cluster": {"shards": 1, "replicas": 2}, **TLS},
    "spread": {"mode": "group", "failureDomain": "host", "tolerations": [EVICT_SOON]},
}

# The release and the function of each case, in the order in which they run. Neighbours share their release.
Cases = dict[str, tuple[str, Callable[[Release, argparse.Namespace], None]]]
ONE_HOST: Cases = {
    "standalone": ("cache", cases.install),
    "memory": ("cache", cases.evict_and_lower_memory),
    "upgrade": ("group", cases.upgrade_and_roll_back),
    "reinstall": ("group", cases.reinstall),
    "group": ("group", cases.install),
    "readiness": ("group", cases.restart_without_one_pod),
    "bad-parameter": ("group", cases.refuse_and_repair),
    "scale-group": ("group", cases.scale_group),
    "backup": ("group", backups.back_up_and_restore),
    "proxy": ("group", cases.add_proxy),
    "cluster": ("cluster", cases.install),
    "scale-cluster": ("cluster", cases.scale_cluster),
    "standalone-tls": ("standalone-tls", cases.install),
    "password": ("standalone-tls", cases.keep_changed_password),
    "group-tls": ("group-tls", cases.install),
    "cluster-tls": ("cluster-tls", cases.install),
    "rolling-update": ("cluster-tls", cases.roll),
}
# A drain can leave two pods on one host, so it comes last.
THREE_HOSTS: Cases = {"power-cut": ("spread", hosts.cut_power), "drain": ("spread", hosts.drain)}
CASES = ONE_HOST | THREE_HOSTS
REQUIRED_OPTIONS = {
    "upgrade": ["old-chart", "old-image"],
    "backup": ["s3-endpoint", "s3-bucket", "s3-credentials"],
    "power-cut": ["cut-power", "restore-power"],
}


def tagged_image(image: str) -> str:
    if ":" not in image.rpartition("/")[2]:
        raise argparse.ArgumentTypeError("expected REPOSITORY:TAG")
    return image


def parameter(setting: str) -> tuple[str, str]:
    name, value = setting.split("=", 1)
    return name, value


def parse_options() -> argparse.Namespace:
    epilog = f"Default cases: {', '.join(ONE_HOST)}. Only if named, on three hosts: {', '.join(THREE_HOSTS)}."
    parser = argparse.ArgumentParser(prog="tests/deployments/kubernetes", description=__doc__, epilog=epilog)
    add = parser.add_argument
    add("cases", nargs="*", metavar="CASE")
    add("--image", required=True, type=tagged_image, help="the image under test, as REPOSITORY:TAG")
    add(
        "--chart",
        default=str(Path(__file__).resolve().parents[3] / "deploy/helm/almandine"),
        help="the chart under test",
    )
    add("--old-image", type=tagged_image, help="the image that `upgrade` starts from")
    add("--old-chart", help="the chart that `upgrade` starts from")
    add("--s3-endpoint", metavar="URL", help="the S3 server for `backup`, as pods reach it")
    add(
        "--s3-bucket",
        metavar="NAME",
        help="an existing bucket; the backup stays there, under the name of the namespace",
    )
    add("--s3-credentials", metavar="FILE", help="an AWS credentials file with the profile `default`")
    add("--cut-power", metavar="COMMAND", help="stops a host at once; {} stands for the name of its Node")
    add("--restore-power", metavar="COMMAND", help="starts that host again")
    add(
        "--config",
        action="append",
        default=[],
        type=parameter,
        metavar="NAME=VALUE",
        help="a parameter for all servers",
    )
    add("--timeout", type=int, default=600, metavar="SECONDS", help="the limit of each wait (default: 600)")
    add("--namespace", default=f"almandine-test-{secrets.token_hex(3)}", help="a new one, or that of a failed run")
    add("--from", dest="first", metavar="CASE", help="skip the cases before this one")
    options = parser.parse_intermixed_args()
    if unknown := set(options.cases) - CASES.keys():
        parser.error(f"unknown cases: {', '.join(sorted(unknown))}. {epilog}")
    options.cases = [name for name in CASES if name in (options.cases or ONE_HOST)]
    if options.first:
        if options.first not in options.cases:
            parser.error(f"--from must be one of {', '.join(options.cases)}")
        options.cases = options.cases[options.cases.index(options.first) :]
    for name in options.cases:
        if missing := [
            f"--{it}" for it in REQUIRED_OPTIONS.get(name, []) if not getattr(options, it.replace("-", "_"))
        ]:
            parser.error(f"the case {name} needs {', '.join(missing)}")
    return options


def describe_release(namespace: Namespace, name: str, options: argparse.Namespace) -> Release:
    common = {
        **image_values(options.image),
        "fullnameOverride": name,
        "podLabels": {OWNER_LABEL: namespace.name},
        "resources": {"requests": {"cpu": "50m", "memory": "256Mi"}, "limits": {"memory": "512Mi"}},
        "persistence": {"size": "2Gi"},
        "proxy": {"enabled": False},
        # Several cases stop pods while the deployment cannot become healthy.
        "stopWaitSeconds": 15,
        "config": dict(options.config),
    }
    # From the start, which saves `backup` an upgrade.
    if name == "group" and options.s3_bucket:
        common["backup"] = backups.values(namespace, options)
    return Release(namespace, name, options.chart, merge(common, RELEASES[name]))


def run_case(namespace: Namespace, name: str, options: argparse.Namespace) -> bool:
    release, case = CASES[name]
    print(f"case {name}", flush=True)
    started, problem = time.monotonic(), None
    try:
        for other in namespace.helm("list", "--short").split():
            if other != release:
                discard(namespace, other)
        case(describe_release(namespace, release, options), options)
    except (Failure, OSError) as error:
        problem = error
    print(f"case {name}: {'FAILED' if problem else 'ok'} in {time.monotonic() - started:.0f} s", flush=True)
    if problem:
        print(problem, flush=True)
    return problem is None


def print_evidence(namespace: Namespace) -> None:
    logs = "logs --selector=app.kubernetes.io/name --all-containers --prefix --tail=40 --ignore-errors --request-timeout=20s"
    for command in "get pods --output=wide", "events --types=Warning", logs:
        subprocess.run(["kubectl", "--namespace", namespace.name, *command.split()], check=False)


def main() -> None:
    options = parse_options()
    namespace = Namespace(options.namespace, options.timeout)
    namespace.open()
    print(f"namespace {namespace.name}", flush=True)
    started = time.monotonic()
    for name in options.cases:
        if not run_case(namespace, name, options):
            print_evidence(namespace)
            sys.exit(
                f"{name} failed. To continue, add --namespace {namespace.name} --from {name}; or delete that namespace."
            )
    namespace.kubectl("delete", "namespace", namespace.name, "--wait=false")
    print(f"passed: {len(options.cases)} of {len(options.cases)} in {time.monotonic() - started:.0f} s")


if __name__ == "__main__":
    try:
        main()
    except (Failure, OSError) as failure:
        sys.exit(str(failure))
