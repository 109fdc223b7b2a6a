"""redis-py and Celery with their default settings. Takes [DATABASE] PORT; see suites/endpoint/libraries.rs."""

import itertools
import logging
import sys
import threading
import time

import redis
from celery import Celery
from celery.contrib.testing.worker import start_worker

URL = f"redis://127.0.0.1:{sys.argv[-1]}/{sys.argv[1] if len(sys.argv) > 2 else 0}"
app = Celery("application", broker=URL, backend=URL)
client = redis.Redis(port=int(sys.argv[-1]), db=int(URL.rpartition("/")[2]))


def report(line):
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


class Warnings(logging.Handler):
    """Celery logs a lost connection instead of raising an exception."""

    def emit(self, record):
        report(f"celery {record.getMessage()!r}")


@app.task
def count():
    return client.incr("tasks")


def repeat(name, increment):
    for number in itertools.count():
        try:
            value = increment()
            report(f"{name} {number if value == number + 1 else f'counted {value} after {number}'}")
        except Exception as error:  # noqa: BLE001 - the test fails on any exception that an application would see
            report(f"{name} {error!r}")
        time.sleep(0.005)


threading.Thread(target=repeat, args=("redis-py", lambda: client.incr("redis-py")), daemon=True).start()
with start_worker(app, perform_ping_check=False, loglevel="warning"):
    logging.getLogger().addHandler(Warnings(logging.WARNING))
    repeat("celery", lambda: count.delay().get())
