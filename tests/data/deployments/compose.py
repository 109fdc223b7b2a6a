"""Runs the services of deploy/compose.yaml without a container engine: compose.py EMPTY_DIRECTORY BINARY

Each service is a process in a network namespace, and a DNS server names the running ones, as Docker's does.
"""

import os
import re
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import yaml

WORK, BINARY = Path(sys.argv[1]), sys.argv[2]
TEXT = (Path(__file__).resolve().parents[3] / "deploy/compose.yaml").read_text()
SECRET = "0123456789abcdef0123456789abcdef"
FILE: dict[str, Any] = yaml.safe_load(re.sub(r"\$\{(PASSWORD|CLUSTER_SECRET)[^}]*}", SECRET, TEXT))
SERVICES: dict[str, Any] = FILE["services"]
GATEWAY = "192.0.2.1"
ADDRESSES = {name: f"192.0.2.{number}" for number, name in enumerate(SERVICES, 2)}
NODES = ["node-1", "node-2", "node-3", "endpoint"]
running: dict[str, subprocess.Popen[bytes]] = {}


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def serve_names(server: socket.socket) -> None:
    while True:
        query, client = server.recvfrom(512)
        end = query.index(0, 12) + 5
        name, wants_ipv4 = query[13 : 13 + query[12]].decode(), query[end - 4 : end - 2] == b"\0\1"
        answer = b""
        if name in running and wants_ipv4:
            answer = b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4" + socket.inet_aton(ADDRESSES[name])
        header = bytes([0x81, 0x80 if name in running else 0x83, 0, 1, 0, bool(answer), 0, 0, 0, 0])
        server.sendto(query[:2] + header + query[12:end] + answer, client)


def create_network() -> None:
    (WORK / "resolv.conf").write_text(f"nameserver {GATEWAY}\n")
    shell(f"""mount --bind {WORK}/resolv.conf /etc/resolv.conf; mount -t tmpfs run /run
        ip link set lo up; ip link add hub up type bridge; ip address add {GATEWAY}/24 dev hub""")
    for name, address in ADDRESSES.items():
        (WORK / name).mkdir()
        shell(f"""ip netns add {name}; ip link add {name} up master hub type veth peer eth0 netns {name}
            printf 'link set lo up\nlink set eth0 up\naddress add {address}/24 dev eth0\n' | ip -n {name} -batch -""")
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    server.bind((GATEWAY, 53))
    threading.Thread(target=serve_names, args=[server], daemon=True).start()


def spawn(name: str, command: list[str]) -> subprocess.Popen[bytes]:
    environment = {"PATH": os.environ["PATH"], **SERVICES[name].get("environment", {})}
    with (WORK / f"{name}.log").open("a") as log:
        inside = ["nsenter", f"--net=/run/netns/{name}", *command]
        return subprocess.Popen(inside, cwd=WORK / name, env=environment, stdout=log, stderr=log)


def start(name: str) -> None:
    service = SERVICES[name]
    command = [BINARY, *service.get("command", [])]
    if "configs" in service:
        (WORK / name / "config").write_text(FILE["configs"][service["configs"][0]["source"]]["content"])
        command = ["haproxy", "-db", "-f", "config"]
    running[name] = spawn(name, command)


def kill(name: str) -> None:
    process = running.pop(name)
    process.kill()
    process.wait()


def is_healthy(name: str) -> bool:
    form, program, *arguments = SERVICES[name]["healthcheck"]["test"]
    assert (form, program) == ("CMD", "/usr/local/bin/almandine"), "the image has no other program"
    return spawn(name, [BINARY, *arguments]).wait() == 0


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.02)


def awaited_jobs() -> set[str]:
    """Returns the services whose exit `up --wait` waits for. They may not delay a service that runs."""
    jobs = set()
    for name, service in SERVICES.items():
        needs = service.get("depends_on", [])
        for other in needs if isinstance(needs, dict) else []:
            assert service["deploy"]["replicas"] == 0, f"{name} waits for {other}"
            assert needs[other]["condition"] == "service_completed_successfully"
            jobs.add(other)
    return jobs


def up_and_wait() -> None:
    for name, service in SERVICES.items():
        if name not in running and service.get("deploy", {}).get("replicas") != 0:
            start(name)
    for name in awaited_jobs():
        assert running.pop(name).wait(60) == 0
    wait_until(lambda: all(is_healthy(name) for name in running if "healthcheck" in SERVICES[name]))


def increment_through_published_ports() -> list[bytes]:
    replies = []
    for name, port in ("endpoint", 6380), ("primary", 6379):
        assert SERVICES[name]["ports"] == [f"127.0.0.1:{port}:{port}"]
        with socket.create_connection((ADDRESSES[name], port), 30) as client, client.makefile("rb") as lines:
            client.sendall(f"AUTH {SECRET}\r\nINCR counter\r\n".encode())
            assert lines.readline() == b"+OK\r\n"
            replies.append(lines.readline().strip())
    return replies


def check() -> None:
    create_network()
    # Without its peers, this node has no quorum and accepts no writes.
    start("node-1")
    wait_until(lambda: is_healthy("node-1"))
    up_and_wait()
    assert increment_through_published_ports() == [b":1", b":2"]
    assert spawn("node-1", [BINARY, "status", "--wait=60"]).wait() == 0

    kill("node-3")
    assert [is_healthy(name) for name in NODES] == [True, True, False, True]
    start("writable")
    assert running.pop("writable").wait(60) == 0, "a degraded group accepts writes"
    up_and_wait()
    assert increment_through_published_ports() == [b":3", b":4"]

    for name in "node-2", "node-3":
        kill(name)
    wait_until(lambda: spawn("node-1", [BINARY, "status"]).wait() == 2)
    assert [is_healthy(name) for name in NODES] == [True, False, False, True]


if os.getpid() != 1:
    namespaces = ["--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    os.execvp("unshare", ["unshare", *namespaces, sys.executable, *sys.argv])
try:
    check()
finally:
    for path in sorted(WORK.glob("*.log")):
        print(f"==> {path.name}\n{path.read_text()}")
