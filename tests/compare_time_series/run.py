#!/usr/bin/env python3
"""Sends generated TS.* commands to Almandine and to Redis Stack 7.4, and prints the shortest whose replies differ.

It deletes all data of both servers. Some commands crash Redis Stack, so run it in a loop that restarts it.
"""

import argparse
import collections
import shlex
import socket
import sys
import time

from generator import GUARD, Generator
from tolerated import divergence, normal, reason

ROUND_LENGTH = 125


class Server:
    def __init__(self, path: str) -> None:
        self.path = path
        self.connect()

    def connect(self) -> None:
        self.socket = socket.socket(socket.AF_UNIX)
        deadline = time.monotonic() + 10
        while self.socket.connect_ex(self.path):
            if time.monotonic() > deadline:
                sys.exit(f"cannot connect to {self.path}")
            time.sleep(0.01)
        self.socket.settimeout(20)
        self.input = self.socket.makefile("rb")

    def read(self):
        """Returns a scalar as text and an aggregate as a list. Each starts with its type."""
        line = self.input.readline().decode(errors="replace")[:-2]
        if not line:
            raise ConnectionResetError
        if line[0] in "*~%":
            return [line[0], *(self.read() for _ in range(int(line[1:]) * (2 if line[0] == "%" else 1)))]
        if line[0] == "$" and line != "$-1":
            return "$" + self.input.read(int(line[1:]) + 2).decode()[:-2]
        return line

    def run(self, protocol: int, commands: list) -> list:
        requests = [["FLUSHALL"], ["HELLO", str(protocol)], *commands]
        self.socket.sendall("".join(" ".join(word or '""' for word in words) + "\r\nPING\r\n" for words in requests).encode())
        # Redis Stack replies twice to some requests.
        replies = [list(iter(self.read, "+PONG")) for _ in requests]
        return [first for first, *_ in replies[2:]]


def compare(servers: list[Server], protocol: int, commands: list, counts: collections.Counter):
    """Returns the commands up to the first difference that is not tolerated, and both replies."""
    our_replies = servers[0].run(protocol, commands)
    try:
        return first_difference(servers[1], protocol, commands, our_replies, counts)
    except (ConnectionError, ValueError):
        counts["rounds in which Redis Stack crashed or sent invalid RESP"] += 1
        time.sleep(0.05)
        servers[1].connect()
        return None


def first_difference(peer: Server, protocol: int, commands: list, our_replies: list, counts: collections.Counter):
    their_replies = peer.run(protocol, commands)
    for at, (words, ours, theirs) in enumerate(zip(commands, our_replies, their_replies, strict=True)):
        counts["compared"] += words[0].startswith("TS.")
        if ours == theirs or normal(words, ours) == normal(words, theirs):
            continue
        if why := reason(peer, commands[: at + 1], ours, theirs):
            counts[why] += 1
        elif why := divergence(peer, commands[:at]):
            counts[f"rounds in which {why}"] += 1
            break
        else:
            return commands[: at + 1], ours, theirs
    return None


def shrink(servers: list[Server], protocol: int, found: tuple) -> tuple:
    for size in (32, 8, 2, 1, 1):
        for at in reversed(range(0, len(found[0]) - 1, size)):
            *setup, last = found[0]
            guards = [words for words in setup[at : at + size] if words[-1] == GUARD]
            shorter = compare(servers, protocol, [*setup[:at], *guards, *setup[at + size :], last], collections.Counter())
            found = shorter or found
    return found


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sockets", nargs=2, help="the Unix sockets of Almandine and of Redis Stack")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--commands", type=int, default=100_000)
    parser.add_argument("--findings", type=int, default=20, help="how many differences to print")
    flags = parser.parse_args()
    servers = [Server(path) for path in flags.sockets]
    counts: collections.Counter = collections.Counter()
    seed = flags.seed
    while counts["compared"] < flags.commands:
        generator, protocol = Generator(seed), 2 + seed % 2
        if found := compare(servers, protocol, [words for _ in range(ROUND_LENGTH) for words in generator.commands()], counts):
            counts["differences"] += 1
            if counts["differences"] <= flags.findings:
                commands, ours, theirs = shrink(servers, protocol, found)
                print(f"seed {seed}, RESP{protocol}", *map(shlex.join, commands), f"ours   {ours}", f"theirs {theirs}", sep="\n  ")
        seed += 1
    for name, count in counts.most_common():
        print(f"{count:7} {name}")
    return int(counts["differences"] > 0)


if __name__ == "__main__":
    sys.exit(main())
