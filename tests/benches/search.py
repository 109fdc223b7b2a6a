"""Measures search on one node, beside SQLite FTS5 and FAISS on the same data.

    pip install numpy faiss-cpu redis
    python3 tests/benches/search.py target/release/almandine

Fails if recall is below 0.95, if memory grows during the rewrites, or if another
client waits more than 50 ms. With --socket it only measures a running server, which
must be empty, and which it flushes afterwards.
"""

import argparse
import contextlib
import functools
import multiprocessing
import sqlite3
import subprocess
import tempfile
import time
from pathlib import Path

import faiss
import numpy as np
import redis

WORDS, VOCABULARY, DIMENSIONS, QUERIES, BATCH = 40, 50_000, 384, 200, 100
SCHEMAS = {
    "t": "body TEXT kind TAG SORTABLE price NUMERIC SORTABLE",
    "v": f"price NUMERIC e VECTOR HNSW 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC COSINE",
}


class Data:
    """Words have Zipf frequencies. Vectors lie in 100 overlapping clusters of a 32-dimensional subspace, with noise."""

    def __init__(self, seed):
        self.rng = rng = np.random.default_rng(seed)
        self.words = rng.integers(ord("a"), ord("z") + 1, (VOCABULARY, 7), np.uint8)
        self.words[:, -1] = ord(" ")
        self.basis = rng.standard_normal((32, DIMENSIONS), np.float32)
        self.centres = rng.standard_normal((100, 32), np.float32)

    def texts(self, count):
        ranks = (VOCABULARY ** self.rng.random((count, WORDS))).astype(int) - 1
        return self.words[ranks].reshape(count, -1)

    def word(self, first, last):
        return self.words[self.rng.integers(first, last), :-1].tobytes().decode()

    def vectors(self, count):
        points = self.centres[self.rng.integers(100, size=count)]
        points += self.rng.standard_normal(points.shape, np.float32)
        vectors = points @ self.basis
        vectors += 2 * self.rng.standard_normal(vectors.shape, np.float32)
        return vectors / np.linalg.norm(vectors, axis=1, keepdims=True)


class Server:
    def __init__(self, socket):
        self.socket = socket
        self.client = redis.Redis(unix_socket_path=socket, protocol=2, socket_timeout=None)
        self.link = self.client.connection_pool.get_connection()

    def call(self, *words):
        self.link.send_command(*words)
        return self.link.read_response()

    def cpu(self):
        info = self.client.info("cpu")
        return info["used_cpu_sys"] + info["used_cpu_user"]

    def megabytes(self, field="used_memory"):
        return self.client.info("memory")[field] / 1e6

    def write(self, prefix, field, rows):
        template = b"*8\r\n$4\r\nHSET\r\n$10\r\n%b:%08d\r\n$4\r\nkind\r\n$3\r\nk%02d\r\n$5\r\nprice\r\n$3\r\n%03d\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n"
        for first in range(0, len(rows), BATCH):
            batch = [
                template % (prefix, n, n % 97, n % 1000, len(field), field, row.nbytes, row.tobytes())
                for n, row in enumerate(rows[first : first + BATCH], first)
            ]
            self.link.send_packed_command([b"".join(batch)])
            for _ in batch:
                self.link.read_response()

    def await_index(self, index):
        while True:
            reply = self.call("FT.INFO", index)
            info = dict(zip(reply[::2], reply[1::2]))
            if not int(info[b"indexing"]) and not info.get(b"unlinked_vectors"):
                return
            time.sleep(0.2)

    def build(self, index, count):
        cpu, memory = self.cpu(), self.megabytes()
        self.call(*f"FT.CREATE {index} PREFIX 1 {index}: SCHEMA {SCHEMAS[index]}".split())
        self.await_index(index)
        report_build(f"server, index {index}", (self.cpu() - cpu) / count, self.megabytes() - memory)


def report_build(name, seconds, megabytes):
    print(f"{name}: {seconds * 1e6:.1f} µs per document, {megabytes:.0f} MB")


def timed(clock, run, inputs):
    """Returns the microseconds per input, and the results."""
    start = clock()
    results = [run(*it) for it in inputs]
    return (clock() - start) / len(inputs) * 1e6, results


def ping(socket, longest):
    server = Server(socket)
    while True:
        start = time.monotonic()
        server.call("PING")
        longest.value = max(longest.value, (time.monotonic() - start) * 1e3)
        time.sleep(0.01)


@contextlib.contextmanager
def bystander(server, waits, name):
    """Records the longest time that a PING takes meanwhile."""
    longest = multiprocessing.Value("d", 0, lock=False)
    process = multiprocessing.Process(target=ping, args=(server.socket, longest), daemon=True)
    process.start()
    yield
    process.kill()
    waits[name] = round(longest.value, 1)


def text_queries(server, data, texts):
    db, start = sqlite3.connect(":memory:"), time.process_time()
    db.execute("CREATE VIRTUAL TABLE t USING fts5(body, content='', tokenize=porter)")
    db.executemany("INSERT INTO t VALUES (?)", ((it.tobytes().decode(),) for it in texts))
    db.commit()
    report_build("FTS5", (time.process_time() - start) / len(texts), len(db.serialize()) / 1e6)
    common, rare = functools.partial(data.word, 10, 100), functools.partial(data.word, 1000, 10_000)

    def search(query, *options):
        return server.call("FT.SEARCH", "t", query, *options, *["NOCONTENT", "SCORER", "BM25STD", "DIALECT", "2"])

    def select(query):
        return db.execute("SELECT rowid FROM t(?) ORDER BY rank LIMIT 10", [query.replace("|", "OR")]).fetchall()

    for name, make in {
        "rare word": rare,
        "two common words": lambda: f"{common()} {common()}",
        "any of three words": lambda: f"{rare()} | {rare()} | {rare()}",
        "phrase": lambda: f'"{common()} {common()}"',
        "prefix": lambda: rare()[:3] + "*",
    }.items():
        queries = [[make()] for _ in range(QUERIES)]
        ours, theirs = timed(server.cpu, search, queries)[0], timed(time.process_time, select, queries)[0]
        print(f"{name}: server {ours:.0f} µs, FTS5 {theirs:.0f} µs")
    group = ["GROUPBY", "1", "@kind", "REDUCE", "AVG", "1", "@price"]
    for name, run, queries in [
        (
            "tag and range, sorted",
            search,
            [[f"@kind:{{k{n}}} @price:[0 99]", "SORTBY", "price"] for n in range(10, 97)],
        ),
        ("group 1 %", server.call, [["FT.AGGREGATE", "t", f"@price:[{n} {n + 9}]", *group] for n in range(0, 500, 10)]),
    ]:
        print(f"{name}: server {timed(server.cpu, run, queries)[0]:.0f} µs")


def faiss_graph(vectors):
    graph, start = faiss.IndexHNSWFlat(DIMENSIONS, 16, faiss.METRIC_INNER_PRODUCT), time.process_time()
    graph.hnsw.efConstruction = 200
    graph.add(vectors)
    report_build("FAISS", (time.process_time() - start) / len(vectors), len(faiss.serialize_index(graph)) / 1e6)
    return graph


def vector_queries(server, data, vectors, graph):
    """Returns the lowest recall at the server's default effort."""
    probes, lowest = data.vectors(QUERIES), 1

    def knn(probe, share, effort):
        scope = f"@price:[0 ({share}]" if share < 1000 else "*"
        query = f"{scope}=>[KNN 10 @e $p {f'EF_RUNTIME {effort}' if effort else ''}]"
        reply = server.call("FT.SEARCH", "v", query, "PARAMS", 2, "p", probe.tobytes(), "NOCONTENT", "DIALECT", 2)
        return [int(key[2:]) for key in reply[1:]]

    def peer(probe, parameters):
        return graph.search(probe[None], 10, params=parameters)[1][0]

    def recall(found, truth):
        return np.mean([len(set(a) & set(b)) / 10 for a, b in zip(found, truth)])

    for share, effort in [(1000, 20), (1000, 40), (1000, None), (500, 20), (500, 40), (500, None), (10, None)]:
        passes = np.arange(len(vectors)) % 1000 < share
        truth = np.argpartition(np.where(passes, -probes @ vectors.T, 2), 10)[:, :10]
        cost, found = timed(server.cpu, knn, [(it, share, effort) for it in probes])
        line = f"KNN among {share / 10:.0f} %, EF {effort or 'default'}: server {cost:.0f} µs, recall {recall(found, truth):.3f}"
        lowest = lowest if effort else min(lowest, recall(found, truth))
        if graph:
            selector = faiss.IDSelectorBitmap(np.packbits(passes, bitorder="little")) if share < 1000 else None
            parameters = faiss.SearchParametersHNSW(efSearch=effort or 100, sel=selector)
            cost, found = timed(time.process_time, peer, [(it, parameters) for it in probes])
            line += f"; FAISS {cost:.0f} µs, recall {recall(found, truth):.3f}"
        print(line)
    return lowest


def long_queries(server, data):
    for line in [
        f"FT.SEARCH t {data.word(0, 1)} LIMIT 100000 10",
        "FT.SEARCH t * SORTBY body",
        "FT.SEARCH t *a* LIMIT 0 10000",
        "FT.AGGREGATE t * LOAD 1 __key GROUPBY 1 @kind REDUCE COUNT_DISTINCT 1 @__key REDUCE QUANTILE 2 @price 0.5",
    ]:
        server.call(*line.split(), "TIMEOUT", 0)


def measure(server, options):
    data, waits = Data(options.seed), {}
    texts, vectors = data.texts(options.documents), data.vectors(options.vectors)
    server.write(b"t", b"body", texts)
    server.write(b"v", b"e", vectors)
    with bystander(server, waits, "builds"):
        server.build("t", len(texts))
        server.build("v", len(vectors))
    text_queries(server, data, texts)
    recall = vector_queries(server, data, vectors, faiss_graph(vectors))
    with bystander(server, waits, "long queries during a build"):
        server.call(*f"FT.CREATE again PREFIX 1 t: SCHEMA {SCHEMAS['t']}".split())
        long_queries(server, data)
        server.call("FT.DROPINDEX", "again")
        long_queries(server, data)
    print("longest PING in ms:", waits)
    sizes = [server.megabytes()]
    for turn in range(1, options.rewrites + 1):
        server.write(b"t", b"body", data.texts(len(texts)))
        server.write(b"v", b"e", vectors := data.vectors(len(vectors)))
        if turn == options.rewrites:
            server.await_index("v")
            recall = min(recall, vector_queries(server, data, vectors, None))
        sizes.append(server.megabytes())
        print(f"rewrite {turn}: {sizes[-1]:.0f} MB, from {sizes[0]:.0f}; RSS {server.megabytes('used_memory_rss'):.0f}")
    assert options.socket or (recall >= 0.95 and max(sizes) < 1.05 * sizes[0] and max(waits.values()) <= 50)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    target = parser.add_mutually_exclusive_group(required=True)
    target.add_argument("binary", nargs="?")
    target.add_argument("--socket")
    for name, default in {"documents": 1_000_000, "vectors": 100_000, "rewrites": 5, "seed": 1}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    print(options, f"SQLite {sqlite3.sqlite_version}, FAISS {faiss.__version__}")
    faiss.omp_set_num_threads(1)
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        socket = options.socket or f"{directory}/socket"
        if options.binary:
            flags = f"--port 0 --dir {directory} --unixsocket {socket} --loglevel warning --save".split()
            node = subprocess.Popen([options.binary, *flags, ""])
            stack.callback(node.kill)
            while not Path(socket).exists() and node.poll() is None:
                time.sleep(0.1)
        server = Server(socket)
        assert not server.client.info("keyspace") and not server.call("FT._LIST"), "the server has data"
        stack.callback(server.client.flushall)
        measure(server, options)


if __name__ == "__main__":
    main()
