"""Celery: a chord, a retried task and a delayed task, with one server as broker and result backend.

Argument: the port of a node on the loopback interface.
"""

import sys
import threading

from celery import Celery, chord, group
from celery.contrib.testing.worker import start_worker

url = f"redis://127.0.0.1:{sys.argv[1]}/0"
app = Celery("programs", broker=url, backend=url)
app.conf.update(broker_connection_retry_on_startup=True, task_always_eager=False)
attempts = []


@app.task
def double(n):
    return 2 * n


@app.task
def total(numbers):
    return sum(numbers)


@app.task(bind=True, max_retries=3)
def succeeds_on_retry(self):
    attempts.append(1)
    if len(attempts) < 2:
        raise self.retry(countdown=0.1)
    return len(attempts)


def main():
    with start_worker(app, pool="threads", concurrency=4, perform_ping_check=False, loglevel="error"):
        assert chord(double.s(n) for n in range(20))(total.s()).get(timeout=60) == 380
        assert group(double.s(n) for n in range(100))().get(timeout=60) == [2 * n for n in range(100)]
        assert succeeds_on_retry.delay().get(timeout=60) == 2
        assert double.apply_async((4,), countdown=0.2, priority=3).get(timeout=60) == 8


main()
print("all went well")
