"""A client that counts through a Service, and accounts for each of its writes."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from commands import note, require, wait
from release import Release
from resp import Connection, ErrorReply, Reply, text

# Enough for every shard to have some.
KEYS = 16
# The errors which promise that a write was not applied.
REFUSALS = ("TRYAGAIN", "NOREPLICAS", "CLUSTERDOWN", "MASTERDOWN", "LOADING", "READONLY", "OOM")


class Counter:
    """Appends 1, 2, 3 and so on to its keys, each number at most once. APPEND replies with the number's position."""

    def __init__(self, release: Release, service: str) -> None:
        self.release, self.service = release, service
        self.keys = [f"count:{service}:{index}" for index in range(KEYS)]
        # The writes of earlier cases, which must survive too.
        self.earlier = self.read(release, service)
        self.number = max((int(it) for value in self.earlier for it in value.split()), default=0)
        self.acknowledged: dict[int, Reply] = {}
        self.refused: set[int] = set()
        self.unknown: set[int] = set()
        self.unexpected: set[str] = set()
        self.last_acknowledgement = time.monotonic()
        self.longest_gap = 0.0

    def read(self, release: Release, service: str) -> list[str]:
        values = release.query(service, "MGET", *self.keys)
        assert isinstance(values, list)
        return [text(value) for value in values]

    def count(self, stop: threading.Event) -> None:
        while not stop.is_set():
            try:
                with closing(self.release.connect(self.service)) as connection:
                    while not stop.wait(0.1):
                        self._write(connection)
            except OSError:
                stop.wait(1)

    def _write(self, connection: Connection) -> None:
        self.number += 1
        number = self.number
        self.unknown.add(number)
        try:
            self.acknowledged[number] = connection.call("APPEND", self.keys[number % KEYS], f"{number} ")
        except ErrorReply as error:
            if str(error).startswith(REFUSALS):
                self.unknown.remove(number)
                self.refused.add(number)
            elif not str(error).startswith("UNCERTAIN"):
                self.unexpected.add(str(error))
            raise
        self.unknown.remove(number)
        now = time.monotonic()
        self.longest_gap = max(self.longest_gap, now - self.last_acknowledgement)
        self.last_acknowledgement = now

    def wait_for_writes(self) -> None:
        """Waits until each key has acknowledged a write that was sent after this call."""
        first = self.number + 1

        def has_written() -> bool:
            return len({it % KEYS for it in range(first, self.number + 1) if it in self.acknowledged}) == KEYS

        wait(f"writes through {self.service}", self.release.namespace.timeout, has_written)

    def check(self, values: list[str]) -> None:
        """Compares the final values of the keys with the replies."""
        stored: dict[int, int] = {}
        for key, earlier, value in zip(self.keys, self.earlier, values, strict=True):
            require(value.startswith(earlier), f"{key} has lost writes of an earlier case")
            end = len(earlier)
            for word in value[end:].split():
                end += len(word) + 1
                require(int(word) not in stored, f"write {word} was applied twice")
                require(key == self.keys[int(word) % KEYS], f"write {word} is in {key}")
                stored[int(word)] = end
        lost = [number for number, end in self.acknowledged.items() if stored.get(number) != end]
        require(not lost, f"{len(lost)} acknowledged writes are lost or have moved: {lost[:20]}")
        surplus = sorted(stored.keys() - self.acknowledged.keys() - self.unknown)
        require(not surplus, f"writes that were refused or never sent are stored: {surplus[:20]}")
        require(not self.unexpected, f"unexpected errors: {self.unexpected}")
        note(
            f"{self.service}: {len(self.acknowledged)} acknowledged and stored, {len(self.refused)} refused and absent, "
            f"{len(self.unknown)} unknown ({len(self.unknown & stored.keys())} stored), longest gap {self.longest_gap:.1f} s"
        )


@contextmanager
def counting(release: Release) -> Iterator[Counter]:
    """Counts through each Service from before the block until after it, and then checks. Yields the first counter."""
    counters = [Counter(release, service) for service in release.services]
    stop = threading.Event()
    with ThreadPoolExecutor(len(counters)) as pool:
        threads = [pool.submit(counter.count, stop) for counter in counters]
        try:
            for counter in counters:
                counter.wait_for_writes()
            yield counters[0]
            for counter in counters:
                counter.wait_for_writes()
        finally:
            stop.set()
            for thread in threads:
                thread.result()
    for counter in counters:
        counter.check(counter.read(release, counter.service))
