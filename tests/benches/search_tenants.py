#!/usr/bin/env python3
"""Measures the CPU time of writes and of a restart with 10 and with 4,000 search indexes over the same documents.

Usage: search_tenants.py BINARY [DOCUMENTS]. It needs Linux, redis-py and the ports 7950 and 17950.
"""

import itertools
import pathlib
import random
import subprocess
import sys
import tempfile
import time

import redis

PORT = 7950
TENANTS = 4000
SCHEMA = ["title", "TEXT", "body", "TEXT", "brand", "TAG", "state", "TAG", "price", "NUMERIC", "SORTABLE", "at", "NUMERIC", "place", "GEO"]


def cpu(server: subprocess.Popen) -> float:
    threads = pathlib.Path(f"/proc/{server.pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def retry(client: redis.Redis, *command):
    deadline = time.monotonic() + 120
    while True:
        try:
            return client.execute_command(*command)
        except redis.RedisError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.02)


def microseconds_each(server: subprocess.Popen, client: redis.Redis, commands: list) -> float:
    before = cpu(server)
    for start in range(0, len(commands), 500):
        pipeline = client.pipeline(transaction=False)
        for command in commands[start : start + 500]:
            pipeline.execute_command(*command)
        pipeline.execute()
    return (cpu(server) - before) / len(commands) * 1e6


def measure(indexes: int, is_cluster: bool, documents: list, directory: str) -> str:
    flags = f"--port {PORT} --logfile log --search-timeout 0 --cluster-enabled {'yes' if is_cluster else 'no'}"
    command = [sys.argv[1], "--dir", directory, "--save", "", *flags.split()]
    server, client = subprocess.Popen(command), redis.Redis(port=PORT, protocol=2, retry=None, socket_timeout=120)
    try:
        if is_cluster:
            retry(client, "CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        retry(client, "SET", "ready", 1)
        for index in range(indexes):
            prefix = f"{index % 10}:{index}:" if indexes == TENANTS else f"{index}:"
            client.execute_command("FT.CREATE", f"i{index}", "PREFIX", 1, prefix, "SCHEMA", *SCHEMA)
        indexed = microseconds_each(server, client, documents)
        plain = microseconds_each(server, client, [("SET", f"other:{number % 1000}", 1) for number in range(len(documents))])
        client.save()
        server.kill()
        server.wait()
        started, server = time.monotonic(), subprocess.Popen(command)
        assert retry(client, "FT.SEARCH", "i0", "*", "LIMIT", 0, 0) == [len(documents) // indexes]
        restart = f"{cpu(server):.2f} s of CPU and {time.monotonic() - started:.2f} s of wall clock"
        assert client.info("search")["search_indexes_building"] == 0
        return f"SET {plain:.2f} µs, HSET {indexed:.1f} µs, restart {restart}"
    finally:
        server.kill()
        server.wait()


def main() -> None:
    rng = random.Random(1)
    words = [f"word{number}" for number in range(20_000)]
    weights = list(itertools.accumulate(1 / rank for rank in range(1, len(words) + 1)))
    documents = [
        ("HSET", f"{number % 10}:{number % TENANTS}:{number}", "body", " ".join(rng.choices(words, cum_weights=weights, k=20)),
         "brand", f"b{rng.randrange(50)}", "price", rng.randrange(1000))
        for number in range(int(sys.argv[2]) if sys.argv[2:] else 200_000)
    ]
    for is_cluster, indexes in itertools.product((False, True), (10, TENANTS)):
        with tempfile.TemporaryDirectory() as directory:
            print(f"{'cluster' if is_cluster else 'node'}, {indexes} indexes: {measure(indexes, is_cluster, documents, directory)}", flush=True)


if __name__ == "__main__":
    main()
