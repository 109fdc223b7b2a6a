"""redis_py.py NAME PORT KEYS: a cluster writer with default settings; see src/scaling/libraries.rs."""
import itertools
import sys
import time

from redis.cluster import RedisCluster

name, port, keys = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
client = RedisCluster(host="127.0.0.1", port=port)
for number in itertools.count():
    try:
        print(client.append(f"{name}:{number % keys}", f"{number},"), flush=True)
    except Exception as error:
        print(repr(error), flush=True)
    time.sleep(0.002)
