"""Random TS.* commands on a few keys, with times and labels that meet each other."""

import random

KEYS = "a b c d e f"
REDUCERS = "min max sum avg count range std.p std.s var.p var.s"
AGGREGATIONS = REDUCERS + " first last twa"
POLICIES = "block last last first min max sum"
FILTERS = "x=1 x=2 y=1 x=(1,2) y=(2,3) x!=1 y!=(1,3) x= y!= z= z=1"
MISTAKES = ["", "-1", "0", "abc", "1.5", "inf", "1e400", "99999999999999999999", "COUNT", "RETENTION"]
# Ends the commands that avoid bugs of Redis Stack. Shrinking keeps them.
GUARD = "BLOCK"


class Generator:
    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.clock = 100
        self.sources: set[str] = set()

    def pick(self, words: str) -> str:
        return self.rng.choice(words.split())

    def some(self, chance: float, *options: str) -> str:
        return " ".join(option for option in options if self.rng.random() < chance)

    def past(self) -> int:
        return self.rng.randrange(self.rng.choice([0, self.clock - 30]), self.clock + 5)

    def time(self) -> int:
        self.clock += self.rng.choice([0, 1, 1, 2, 5, 20])
        return self.past() if self.rng.random() < 0.2 else self.clock

    def value(self) -> str:
        return self.rng.choice([str(self.rng.randint(-3, 20)), f"{self.rng.uniform(-9, 99):.2f}", self.pick("0 0.1 1e3 0.005")])

    def settings(self, chance: float) -> str:
        labels = " ".join(f"{name} {self.pick('1 2 3')}" for name in self.rng.sample("xyz", self.rng.randint(1, 3)))
        options = self.some(
            chance,
            f"RETENTION {self.pick('0 0 50 300')}",
            f"ENCODING {self.pick('COMPRESSED uncompressed')}",
            f"CHUNK_SIZE {self.pick('4096 8192')}",
            f"IGNORE {self.pick('0 5 30')} {self.pick('0 2.5 50')}",
        )
        return f"{options} {self.some(2 * chance, f'DUPLICATE_POLICY {self.pick(POLICIES)}', f'LABELS {labels}')}"

    def aggregation(self) -> str:
        return f"AGGREGATION {self.pick(AGGREGATIONS)} {self.pick('3 10 25 100')}"

    def interval(self) -> str:
        first, last = sorted([self.past(), self.past()])
        return f"{self.pick(f'- {first}')} {self.pick(f'+ {last}')}"

    def query(self) -> str:
        options = self.some(
            0.15,
            "LATEST",
            "FILTER_BY_TS " + " ".join(str(self.past()) for _ in range(8)),
            f"FILTER_BY_VALUE {self.pick('-5 0 3')} {self.pick('2 15 100')}",
            f"COUNT {self.pick('1 2 10')}",
        )
        align = self.some(0.25, f"ALIGN {self.pick('start end - + 0 7 1001')}")
        buckets = self.some(0.25, f"BUCKETTIMESTAMP {self.pick('- + ~ start mid end')}", "EMPTY")
        return f"{self.interval()} {options} {self.some(0.6, f'{align} {self.aggregation()} {buckets}')}"

    def filters(self) -> str:
        return f"{self.some(0.9, self.pick('x=1 x=(1,2,3) y=(1,2)'))} {self.some(0.5, self.pick(FILTERS))}"

    def selection(self) -> str:
        return f"{self.rng.choice(['', 'WITHLABELS', 'SELECTED_LABELS y q'])} FILTER {self.filters()}"

    def command(self) -> list[str]:
        key, other = self.pick(KEYS), self.pick(KEYS)
        duplicate = self.some(0.2, f"ON_DUPLICATE {self.pick(POLICIES)}")
        group = self.some(0.4, f"GROUPBY {self.pick('x y')} REDUCE {self.pick(REDUCERS)}")
        choices = [
            (3, lambda: f"TS.CREATE {key} {self.settings(0.3)}"),
            (2, lambda: f"TS.ALTER {key} {self.settings(0.2)}"),
            (25, lambda: f"TS.ADD {key} {self.time()} {self.value()} {duplicate} {self.settings(0.2)}"),
            (8, lambda: f"TS.MADD {key} {self.time()} {self.value()} {other} {self.time()} {self.value()}"),
            (6, lambda: f"TS.{self.pick('INCRBY DECRBY')} {key} {self.value()} TIMESTAMP {self.time()} {self.settings(0.1)}"),
            (2, lambda: f"TS.DEL {key} {self.interval()}"),
            (5, lambda: f"TS.CREATERULE {key} {other} {self.aggregation()} {self.some(0.3, self.pick('0 4 33'))}"),
            (1, lambda: f"TS.DELETERULE {key} {other}"),
            (6, lambda: f"TS.GET {key} {self.some(0.5, 'LATEST')}"),
            (3, lambda: f"TS.INFO {key}"),
            (22, lambda: f"TS.{self.pick('RANGE REVRANGE')} {key} {self.query()}"),
            (2, lambda: f"TS.QUERYINDEX {self.filters()}"),
            (3, lambda: f"TS.MGET {self.some(0.3, 'LATEST')} {self.selection()}"),
            (7, lambda: f"TS.{self.pick('MRANGE MREVRANGE')} {self.query()} {self.selection()} {group}"),
            (1, lambda: self.rng.choice([f"DEL {key}", f"RENAME {key} {other}", f"COPY {key} {other}", f"SETNX {key} v"])),
        ]
        words = self.rng.choices(choices, [weight for weight, _ in choices])[0][1]().split()
        # Without TIMESTAMP, an increment would use each server's clock.
        if self.rng.random() < 0.04 and len(words) > 2 and "TIMESTAMP" not in words:
            at = self.rng.randrange(2, len(words))
            words = words[:at] + self.rng.choice([[], [self.rng.choice(MISTAKES), *words[at + 1 :]]])
        return words

    def append(self, key: str, gap: int) -> list[str]:
        self.clock += gap
        return ["TS.ADD", key, str(self.clock), self.value(), "ON_DUPLICATE", GUARD]

    def commands(self) -> list[list[str]]:
        """Returns a random command, and any others that keep Redis Stack's data intact."""
        match words := self.command():
            # Until its first append, a rule there adds late samples to the wrong bucket.
            case ["TS.CREATERULE", key, *_]:
                self.sources.add(key)
                return [words, self.append(key, 5)]
            # It keeps the labels of an overwritten key in its index.
            case ["RENAME", key, other]:
                if key in self.sources:
                    self.sources.add(other)
                return [["DEL", other, GUARD], words]
            # Emptying an open bucket can crash it.
            case ["TS.DEL", key, first, last] if key in self.sources:
                deletion = ["TS.DEL", key, first, str(self.clock) if last == "+" else last]
                return [self.append(key, 5), deletion]
            # These make it use uninitialized memory.
            case [name, *_] if {"twa", "EMPTY"} <= set(words) and ("REV" in name or "FILTER_BY" in " ".join(words)):
                words.remove("EMPTY")
        return [words]
