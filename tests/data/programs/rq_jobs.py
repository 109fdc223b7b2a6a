"""RQ: plain, failing, dependent and scheduled jobs. Also covers redis-py locks and Django's cache.

Argument: the port of a node on the loopback interface.
"""

import datetime
import operator
import os
import sys
import threading

import django
import redis
from django.conf import settings
from rq import Queue, SimpleWorker, Retry
from rq.job import JobStatus

port = int(sys.argv[1])
server = redis.Redis(port=port)


def jobs():
    queue = Queue(connection=server)
    doubled = [queue.enqueue(operator.mul, n, 2) for n in range(50)]
    dependent = queue.enqueue(operator.add, 1, 2, depends_on=doubled)
    failing = queue.enqueue(operator.truediv, 1, 0)
    scheduled = queue.enqueue_in(datetime.timedelta(seconds=1), operator.add, 3, 4)
    SimpleWorker([queue], connection=server).work(burst=True, logging_level="CRITICAL")
    assert [job.return_value() for job in doubled] == [2 * n for n in range(50)]
    assert dependent.return_value() == 3
    assert failing.get_status() == JobStatus.FAILED
    assert scheduled.get_status() == JobStatus.SCHEDULED
    worker = SimpleWorker([queue], connection=server)
    timer = threading.Thread(target=wait_until_finished, args=(scheduled,))
    timer.start()
    worker.work(with_scheduler=True, burst=False, logging_level="CRITICAL", max_jobs=1)
    timer.join()
    assert scheduled.return_value() == 7


def wait_until_finished(job):
    while job.get_status(refresh=True) != JobStatus.FINISHED:
        threading.Event().wait(0.05)


def locks():
    holders, total = [0], [0]

    def enter():
        with redis.Redis(port=port).lock("lock", timeout=10, sleep=0.005):
            holders[0] += 1
            assert holders[0] == 1
            total[0] += 1
            holders[0] -= 1

    threads = [threading.Thread(target=enter) for _ in range(10)]
    [thread.start() for thread in threads]
    [thread.join() for thread in threads]
    assert total[0] == 10


def cache():
    backend = "django.core.cache.backends.redis.RedisCache"
    settings.configure(CACHES={"default": {"BACKEND": backend, "LOCATION": f"redis://127.0.0.1:{port}/1"}})
    django.setup()
    from django.core.cache import cache

    assert cache.add("lock", os.getpid(), timeout=10)
    assert not cache.add("lock", 0, timeout=10)
    assert cache.touch("lock", 20)
    cache.set_many({"a": 1, "b": [2]})
    assert cache.incr("a", 4) == 5
    assert cache.get_many(["a", "b", "c"]) == {"a": 5, "b": [2]}
    cache.delete_many(["a", "lock"])
    assert cache.get("a") is None
    cache.clear()


jobs()
locks()
cache()
print("all went well")
