"""Adds numbers to a set through redis-py's Sentinel client, and prints each acknowledged number.

Arguments: "sync" or "asyncio", the key, the ports of the Sentinels on the loopback interface. Failed writes are retried, as
a long-running application would; the client rediscovers the primary.
"""

import asyncio
import os
import sys
import time

from redis import asyncio as async_redis
from redis import sentinel
from redis.asyncio.retry import Retry as AsyncRetry
from redis.backoff import NoBackoff
from redis.exceptions import RedisError
from redis.retry import Retry

KIND, KEY, *PORTS = sys.argv[1:]
SENTINELS = [("127.0.0.1", int(port)) for port in PORTS]
TIMEOUTS = {"socket_timeout": 1, "socket_connect_timeout": 1}
# By default the client retries an unreachable Sentinel three times, for seven seconds, before it tries the next one.
NO_RETRY = {**TIMEOUTS, "retry": Retry(NoBackoff(), 0)}
NO_RETRY_ASYNC = {**TIMEOUTS, "retry": AsyncRetry(NoBackoff(), 0)}
if os.environ.get("CLIENT_DEFAULTS"):
    NO_RETRY = NO_RETRY_ASYNC = {}
PAUSE = 0.005


def write_all():
    primary = sentinel.Sentinel(SENTINELS, sentinel_kwargs=NO_RETRY, **NO_RETRY).master_for("mymaster")
    number = 0
    while True:
        try:
            primary.sadd(KEY, number)
            print(number, flush=True)
            number += 1
        except RedisError as error:
            print("!", repr(error), flush=True)
        time.sleep(PAUSE)


async def write_all_async():
    primary = async_redis.Sentinel(SENTINELS, sentinel_kwargs=NO_RETRY_ASYNC, **NO_RETRY_ASYNC).master_for("mymaster")
    number = 0
    while True:
        try:
            await primary.sadd(KEY, number)
            print(number, flush=True)
            number += 1
        except RedisError as error:
            print("!", repr(error), flush=True)
        await asyncio.sleep(PAUSE)


if KIND == "sync":
    write_all()
else:
    asyncio.run(write_all_async())
