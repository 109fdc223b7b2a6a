"""RQ in database 3, redis-py's default pipeline in 4, and a cache in 0. Takes a port; see suites/endpoint/libraries.rs."""

import itertools
import logging
import sys
import threading
import time

import redis
from rq import Queue, SimpleWorker

cache, jobs, accounts = (redis.Redis(port=int(sys.argv[1]), db=db) for db in (0, 3, 4))


def report(line):
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


class Warnings(logging.Handler):
    """A worker logs a lost connection instead of raising an exception."""

    def emit(self, record):
        report(f"rq {record.getMessage()!r}")


def count():
    return jobs.incr("jobs")


def run_job(_):
    return Queue(connection=jobs).enqueue("queues.count").latest_result(timeout=60).return_value


def transfer(_):
    debit, credit = accounts.pipeline().decr("from").incr("to").execute()
    return credit if debit == -credit else None


def use_cache(number):
    cache.set(f"page:{number}", number + 1)
    earlier = cache.get(f"page:{number // 2}")
    return number + 1 if int(earlier) == number // 2 + 1 else None


def repeat(name, increment):
    for number in itertools.count():
        try:
            value = increment(number)
            report(f"{name} {number if value == number + 1 else f'counted {value} after {number}'}")
        except Exception as error:  # noqa: BLE001 - the test fails on any exception that an application would see
            report(f"{name} {error!r}")
        time.sleep(0.02)


if __name__ == "__main__":
    logging.getLogger().addHandler(Warnings(logging.WARNING))
    for client in [("rq", run_job), ("pipeline", transfer), ("cache", use_cache)]:
        threading.Thread(target=repeat, args=client, daemon=True).start()
    SimpleWorker(["default"], connection=jobs).work(logging_level="WARNING")
