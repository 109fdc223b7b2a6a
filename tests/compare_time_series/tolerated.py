"""The differences from Redis Stack 7.4 that are accepted."""

import collections

from generator import KEYS

# Redis 8 names the default policy, where Redis Stack has null.
IGNORED_FIELDS = ("+memoryUsage", "+chunkCount", "+duplicatePolicy")


def normal(words: list[str], reply):
    """Removes what depends on the layout in memory."""
    if words[0] == "TS.INFO" and isinstance(reply, list):
        return [pair for pair in zip(reply[1::2], reply[2::2], strict=True) if pair[0] not in IGNORED_FIELDS]
    return reply


def rows(reply) -> collections.Counter:
    """Counts the samples in a reply."""
    match reply:
        case ["*", str(time), str(value)]:
            return collections.Counter([(time, value)])
        case list():
            return sum(map(rows, reply), collections.Counter())
    return collections.Counter()


def has_misplaced_open_bucket(peer, commands: list[list[str]]) -> bool:
    keys = KEYS.split() if commands[-1][0].startswith("TS.M") else [commands[-1][1]]
    ranges = peer.run(2, commands[:-1] + [["TS.RANGE", key, "-", "+", "LATEST"] for key in keys])[-len(keys) :]
    times = [[int(sample[1][1:]) for sample in samples[1:]] for samples in ranges if isinstance(samples, list)]
    return any(it != sorted(set(it)) for it in times)


def rules_before(peer, commands: list[list[str]], key: str) -> list:
    info = peer.run(2, [*commands, ["TS.INFO", key]])[-1]
    return info[info.index("+rules") + 1][1:] if isinstance(info, list) else []


def has_deleted_unaligned_samples(peer, commands: list[list[str]]) -> bool:
    """The servers keep different samples of a destination if those are not at the start of a bucket."""
    for at, words in enumerate(commands):
        if words[0] != "TS.DEL":
            continue
        for _, destination, duration, _, alignment in rules_before(peer, commands[:at], words[1]):
            samples = peer.run(2, [*commands[:at], ["TS.RANGE", destination[1:], "1", "+"]])[-1]
            if any((int(time[1:]) - int(alignment[1:])) % int(duration[1:]) for time, _ in rows(samples)):
                return True
    return False


def has_stale_last_sample(peer, commands: list[list[str]]) -> bool:
    reads = [read for key in KEYS.split() for read in (["TS.GET", key], ["TS.REVRANGE", key, "-", "+", "COUNT", "1"])]
    replies = peer.run(2, [request for words in commands for request in (words, *reads)])
    del replies[:: len(reads) + 1]
    return any(rows(last) != rows(newest) for last, newest in zip(replies[::2], replies[1::2], strict=True))


def has_deleted_linked_key(peer, commands: list[list[str]]) -> bool:
    deletions = ((at, words[1]) for at, words in enumerate(commands) if words[0] == "DEL")
    infos = (peer.run(2, [*commands[:at], ["TS.INFO", key]])[-1] for at, key in deletions)
    return any(isinstance(it, list) and (it[it.index("+sourceKey") + 1], it[it.index("+rules") + 1]) != ("$-1", ["*"]) for it in infos)


def divergence(peer, commands: list[list[str]]) -> str | None:
    """Says why the servers may have different data after the commands."""
    if has_stale_last_sample(peer, commands):
        return "Redis Stack lost track of a destination's newest sample"
    if has_deleted_unaligned_samples(peer, commands):
        return "TS.DEL met unaligned samples in a destination"
    if has_deleted_linked_key(peer, commands):
        return "Redis Stack may have kept a link to a deleted key"
    return None


def rounded(reply) -> list:
    return [(time, f"{float(value[1:]):.6f}") for time, value in rows(reply).elements() if time[0] == ":"]


def reason(peer, commands: list[list[str]], ours, theirs) -> str | None:
    """Says why the replies to the last command may differ."""
    words = commands[-1]
    if "older than retention" in str(theirs) and any(rules_before(peer, commands, key) for key in words[1:5:3]):
        return "Redis Stack sends an extra error for a bucket beyond its destination's retention"
    if "GROUPBY" in words and "COUNT" in words[words.index("GROUPBY") :] and ours[0] == theirs[0] == "-":
        return "another error for COUNT after GROUPBY"
    if not words[0].endswith("RANGE") or isinstance(ours, str) or isinstance(theirs, str):
        return None
    if "twa" in words and ("FILTER_BY_TS" in words or "FILTER_BY_VALUE" in words):
        return "Redis Stack interpolates between the wrong samples after a filter"
    if {"twa", "EMPTY"} <= set(words) and ("GROUPBY" in words or rows(theirs) < rows(ours)):
        return "Redis Stack omits some empty buckets of twa"
    if "REV" in words[0] and ("first" in words or "last" in words):
        return "Redis Stack swaps first and last in reverse"
    if "EMPTY" in words and ("GROUPBY" in words or "COUNT" in words or rows(theirs) < rows(ours)):
        return "Redis Stack omits the empty buckets at the ends of a range"
    if "REV" in words[0] and "EMPTY" in words:
        return "Redis Stack overwrites samples or returns uninitialized memory for EMPTY in reverse"
    if "REV" in words[0] and "LATEST" in words and rows(theirs) < rows(ours):
        return "Redis Stack returns nothing for LATEST in reverse if the open bucket is outside the range"
    if "GROUPBY" in words and rows(ours) != rows(theirs) and rounded(ours) == rounded(theirs):
        return "a reducer adds in another order"
    if "LATEST" in words and has_misplaced_open_bucket(peer, commands):
        return "Redis Stack returns an open bucket out of order"
    return None
