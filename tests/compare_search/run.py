#!/usr/bin/env python3
"""Sends generated search commands to Almandine and to Redis Stack 7.4, and prints the shortest whose replies differ.

It deletes all data of both servers. It needs redis-py.
"""

import argparse
import collections
import random
import shlex
import sys

import redis
from generator import Case, Generator


def ask(server: redis.Connection, words: list):
    server.send_command(*words)
    try:
        return server.read_response()
    except redis.ResponseError as error:
        return error


def normal(value) -> str:
    """Ignores the order within lists, and rounding in the last digits."""
    if isinstance(value, list):
        return str(sorted(map(normal, value)))
    if value is None:
        return "(nil)"
    text = value.decode(errors="replace")
    try:
        return f"{float(text) + 0.0:.9g}" if len(text) > 10 and "." in text else text.replace("-nan", "nan")
    except ValueError:
        return text


def determined(case: Case, reply) -> list:
    """Returns the parts of a reply that both servers must agree on."""
    if isinstance(reply, Exception):
        return ["error"]
    rows: list[dict] = []
    is_search = case.words[0] == "FT.SEARCH"
    for element in reply[1:]:
        if isinstance(element, bytes) or not is_search:
            rows.append({"key": element.decode()} if is_search else {})
        if isinstance(element, list):
            rows[-1] |= {name.decode(): normal(value) for name, value in zip(element[::2], element[1::2], strict=True)}
    parts = [] if case.is_cut else sorted(sorted(row.items()) for row in rows)
    parts.append([row.get(name) for row in rows for name in case.sorted_by])
    # Listed: Redis does not count all results in FT.AGGREGATE and in dialect 4.
    return parts + [reply[0]] * (is_search and case.words[-1] != "4")


def contradicts_itself(servers: list[redis.Connection], create: list, case: Case) -> bool:
    """Whether Redis agrees on each disputed match once the document is alone in an index."""
    if case.words[0] != "FT.SEARCH":
        return False

    def matches(server: redis.Connection, index: str) -> set:
        query = case.words[2].split("=>[KNN")[0]
        options = ["id" if word == "d" else word for word in case.words[3:-1]]
        reply = ask(server, ["FT.SEARCH", index, query, *options, min(case.words[-1], "3"), "NOCONTENT", "LIMIT", 0, 100])
        return set() if isinstance(reply, Exception) else set(reply[1:])

    def matches_alone(key: bytes) -> bool:
        stack = servers[1]
        ask(stack, ["FT.CREATE", "alone", *create[2:4], "PREFIX", 1, key, "SKIPINITIALSCAN", *create[7:]])
        ask(stack, ["RESTORE", key, 0, ask(stack, ["DUMP", key]), "REPLACE"])
        assert ask(stack, ["FT.SEARCH", "alone", "*", "NOCONTENT"]) == [1, key]
        found = matches(stack, "alone")
        ask(stack, ["FT.DROPINDEX", "alone"])
        return key in found

    ours, theirs = (matches(server, "i") for server in servers)
    return ours != theirs and all(matches_alone(key) == (key in ours) for key in ours ^ theirs)


def load(servers: list[redis.Connection], commands: list) -> None:
    for command in commands:
        for reply in (ask(server, command) for server in servers):
            assert not isinstance(reply, Exception), (command, reply)


def describe(reply, own: list, other: list) -> str:
    extra = [part for part in own if part not in other]
    if extra and isinstance(extra[0], list):
        known = {item for part in other if isinstance(part, list) for item in part}
        extra[0] = [item for item in extra[0] if item not in known and item and item[0] not in "$pvz"]
    return str(reply) if isinstance(reply, Exception) else f"{reply[0]} results, with {str(extra[:1])[:200]}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("almandine", help="a URL, such as redis://localhost:7000")
    parser.add_argument("stack", help="a URL, such as unix:///run/stack.sock")
    parser.add_argument("--queries", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    parser.add_argument("--show", type=int, default=20, help="the number of differences to print")
    flags = parser.parse_args()
    print(f"seed {flags.seed}")
    servers = [redis.ConnectionPool.from_url(url, protocol=2).make_connection() for url in (flags.almandine, flags.stack)]
    differences, counts = [], collections.Counter()
    for seed in range(flags.seed, flags.seed + flags.queries // 200):
        generator = Generator(seed)
        setup = generator.setup()
        load(servers, setup)
        for case in (generator.case() for _ in range(200)):
            replies = [ask(server, case.words) for server in servers]
            ours, theirs = (determined(case, reply) for reply in replies)
            if ours == theirs:
                counts["both refuse" if ours == ["error"] else "equal rows" if replies[0][1:] else "both empty"] += 1
            elif case.words[0] == "FT.SEARCH" and str(replies[1]).startswith("Syntax error"):
                counts["listed: only Redis reports a syntax error"] += 1
            elif contradicts_itself(servers, setup[1], case):
                counts["listed: the answer of Redis depends on other documents"] += 1
                load(servers, setup)
            else:
                load(servers, setup)
                counts["differ"] += 1
                line = shlex.join(word.hex() if isinstance(word, bytes) else word for word in case.words)
                both = f"  Almandine: {describe(replies[0], ours, theirs)}\n  Redis: {describe(replies[1], theirs, ours)}"
                differences.append((len(line), f"seed {seed}: {line}\n{both}"))
    print(*(text for _, text in sorted(differences)[: flags.show]), dict(counts), sep="\n")
    return 1 if differences else 0


if __name__ == "__main__":
    sys.exit(main())
