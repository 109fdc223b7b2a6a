"""Adds numbers to a set through Celery tasks, and prints each number once its task has completed.

Arguments: the key, the ports of the Sentinels on the loopback interface. Broker and result backend are discovered through Sentinel.
A task that times out is resubmitted, because a message in flight from broker to worker is lost when the primary fails.
"""

import os
import sys
import time

from celery import Celery
from celery.contrib.testing.worker import start_worker
from redis.backoff import NoBackoff
from redis.retry import Retry

KEY, *PORTS = sys.argv[1:]
URL = ";".join(f"sentinel://127.0.0.1:{port}/0" for port in PORTS)
TIMEOUTS = {"socket_timeout": 1, "socket_connect_timeout": 1}
# By default the client retries an unreachable Sentinel three times, for seven seconds, before it tries the next one.
NO_RETRY = {**TIMEOUTS, "retry": Retry(NoBackoff(), 0)}
TRANSPORT_OPTIONS = {"master_name": "mymaster", "sentinel_kwargs": NO_RETRY, **TIMEOUTS}
if os.environ.get("CLIENT_DEFAULTS"):
    TRANSPORT_OPTIONS = {"master_name": "mymaster"}
RESULT_TIMEOUT = 2
PAUSE = 0.005

app = Celery("writer", broker=URL, backend=URL)
app.conf.update(
    broker_transport_options=TRANSPORT_OPTIONS,
    result_backend_transport_options=TRANSPORT_OPTIONS,
    broker_connection_retry_on_startup=True,
    # The default queue name could collide with the key of the set.
    task_default_queue="tasks",
)


@app.task
def write(number):
    app.backend.client.sadd(KEY, number)
    return number


def write_all():
    number = 0
    while True:
        try:
            write.delay(number).get(timeout=RESULT_TIMEOUT)
            print(number, flush=True)
            number += 1
        except Exception as error:
            print("!", repr(error), flush=True)
        time.sleep(PAUSE)


with start_worker(app, pool="threads", concurrency=2, perform_ping_check=False, loglevel="critical"):
    write_all()
