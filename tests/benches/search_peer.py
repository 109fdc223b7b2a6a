"""Compares the server CPU time of vector and text queries with Redis Stack, on real embeddings.

    pip install numpy redis
    python3 tests/benches/search_peer.py embeddings.npy almandine=target/release/almandine stack=redis-stack-server

The file holds an array of normalized float32 rows, such as sentences encoded by all-MiniLM-L6-v2. Its last 200
rows are the queries. The servers take turns, and each figure is the median of the rounds.
"""

import argparse
import contextlib
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import numpy as np
import redis

QUERIES, ROUNDS, PIPELINE, WORDS, VOCABULARY = 200, 5, 20, 40, 50_000
Command = Sequence[str | int | bytes]


class Server:
    def __init__(self, name: str, socket: str, pid: int) -> None:
        self.name, self.pid = name, pid
        self.link = redis.UnixDomainSocketConnection(path=socket, protocol=2, socket_timeout=None)

    def run(self, commands: Sequence[Command]) -> list:
        replies = []
        for first in range(0, len(commands), PIPELINE):
            batch = commands[first : first + PIPELINE]
            self.link.send_packed_command(self.link.pack_commands(batch))
            replies += [self.link.read_response() for _ in batch]
        return replies

    def microseconds(self) -> float:
        tasks = Path(f"/proc/{self.pid}/task").iterdir()
        return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1e3

    def build(self, schema: str, field: str, values: Sequence[bytes]) -> float:
        """Replaces the data, and returns the CPU time for each document."""
        self.run([["FLUSHALL", "SYNC"], ["FT.CREATE", "i", "SCHEMA", *schema.split()]])
        start = self.microseconds()
        self.run([["HSET", number, "share", number % 100, field, value] for number, value in enumerate(values)])
        while True:
            [reply] = self.run([["FT.INFO", "i"]])
            info = dict(zip(reply[::2], reply[1::2]))
            if not int(info[b"indexing"]) and not info.get(b"unlinked_vectors"):
                return (self.microseconds() - start) / len(values)
            time.sleep(0.2)


@contextlib.contextmanager
def started(argument: str) -> Iterator[Server]:
    name, program = argument.split("=", 1)
    with tempfile.TemporaryDirectory() as directory:
        socket = f"{directory}/socket"
        flags = ["--port", "0", "--dir", directory, "--unixsocket", socket, "--save", ""]
        with subprocess.Popen([program, *flags], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            while not Path(socket).exists() and process.poll() is None:
                time.sleep(0.1)
            try:
                yield Server(name, socket, process.pid)
            finally:
                process.kill()


def compare(title: str, servers: list[Server], commands: list[Command], truth: np.ndarray | None = None) -> None:
    costs: dict[str, list[float]] = {server.name: [] for server in servers}
    notes = dict.fromkeys(costs, "")
    for server in servers * ROUNDS:
        start = server.microseconds()
        replies = server.run(commands)
        costs[server.name].append((server.microseconds() - start) / len(commands))
        if truth is not None:
            hits = [len({int(key) for key in reply[1:]} & set(best)) for reply, best in zip(replies, truth)]
            notes[server.name] = f", recall {np.mean(hits) / 10:.3f}"
    cells = [f"{name} {statistics.median(times):.1f} µs{notes[name]}" for name, times in costs.items()]
    print(f"{title}:", "; ".join(cells), flush=True)


def vector_queries(servers: list[Server], rows: np.ndarray, algorithm: str, cases: list[tuple[int, int]]) -> None:
    vectors, probes = rows[:-QUERIES], rows[-QUERIES:]
    schema = f"share NUMERIC e VECTOR {algorithm} 6 TYPE FLOAT32 DIM {rows.shape[1]} DISTANCE_METRIC COSINE"
    costs = [f"{it.name} {it.build(schema, 'e', [row.tobytes() for row in vectors]):.1f} µs" for it in servers]
    print(f"{algorithm} insert of {len(vectors)}:", "; ".join(costs), flush=True)
    for share, effort in cases:
        passes = np.arange(len(vectors)) % 100 < share
        truth = np.argpartition(np.where(passes, -probes @ vectors.T, 2), 10)[:, :10]
        scope = f"@share:[0 ({share}]" if share < 100 else "*"
        query = f"{scope}=>[KNN 10 @e $p {f'EF_RUNTIME {effort}' if effort else ''}]"
        commands: list[Command] = [
            ["FT.SEARCH", "i", query, "PARAMS", 2, "p", probe.tobytes(), "NOCONTENT", "DIALECT", 2] for probe in probes
        ]
        compare(f"{algorithm} among {share} %, EF_RUNTIME {effort or 'unset'}", servers, commands, truth)


def text_queries(servers: list[Server], count: int) -> None:
    """Words have Zipf frequencies."""
    rng = np.random.default_rng(1)
    words = rng.integers(ord("a"), ord("z") + 1, (VOCABULARY, 7), np.uint8)
    words[:, -1] = ord(" ")
    texts = [row.tobytes() for row in words[(VOCABULARY ** rng.random((count, WORDS))).astype(int) - 1]]
    costs = [f"{it.name} {it.build('share NUMERIC body TEXT', 'body', texts):.1f} µs" for it in servers]
    print(f"text insert of {count}:", "; ".join(costs), flush=True)
    for title, first, last in [("very rare", 25_000, VOCABULARY), ("rare", 1000, 10_000), ("common", 50, 100)]:
        chosen = [words[rank, :-1].tobytes() for rank in rng.integers(first, last, QUERIES * (1 if last < 1000 else 5))]
        for options in (["NOCONTENT"], []):
            commands: list[Command] = [["FT.SEARCH", "i", word, *options, "DIALECT", 2] for word in chosen]
            compare(" ".join([f"a {title} word", *options]), servers, commands)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("embeddings")
    parser.add_argument("servers", nargs="+", metavar="NAME=PROGRAM")
    parser.add_argument("--only", choices=["flat", "hnsw", "text"])
    parser.add_argument("--documents", type=int, default=100_000)
    options = parser.parse_args()
    rows = np.load(options.embeddings)
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(started(argument)) for argument in options.servers]
        if options.only in (None, "flat"):
            vector_queries(servers, rows, "FLAT", [(100, 0)])
        if options.only in (None, "hnsw"):
            vector_queries(servers, rows, "HNSW", [(100, 10), (100, 20), (100, 40), (100, 100), (95, 10), (50, 10)])
        if options.only in (None, "text"):
            text_queries(servers, options.documents)


if __name__ == "__main__":
    main()
