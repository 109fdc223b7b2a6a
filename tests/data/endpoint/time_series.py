"""Uses the time series API of redis-py in RESP2 and RESP3, and counts its rounds. The argument is the port."""

import itertools
import sys
import time

import redis

sys.stderr = sys.stdout
ts, ts3 = (redis.Redis("127.0.0.1", int(sys.argv[1]), decode_responses=True, protocol=it).ts() for it in (2, 3))
ts.create("py:raw", retention_msecs=1000, labels={"by": "py"}, duplicate_policy="sum")
ts.create("py:sums", uncompressed=True)
ts.alter("py:sums", labels={"of": "py"})
ts.createrule("py:raw", "py:sums", "sum", 10)

for number in itertools.count():
    at = 10 * number
    assert ts.add("py:raw", at, 0.5) == at
    assert ts3.madd([("py:raw", at + 1, 2), ("py:raw", at + 2, 3)]) == [at + 1, at + 2]
    assert ts.incrby("py:raw", 1, timestamp=at + 2) == at + 2
    assert ts.delete("py:raw", at + 1, at + 1) == 1
    assert ts.range("py:raw", at, "+") == [(at, 0.5), (at + 2, 4)]
    assert ts3.get("py:sums", latest=True) == [at, 4.5]
    assert ts.revrange("py:sums", "-", "+", latest=True, aggregation_type="sum", bucket_size_msec=10**9) == [(0, 4.5 * (number + 1))]
    assert ts.info("py:sums").source_key == "py:raw"
    assert ts.queryindex(["of=py"]) == ["py:sums"]
    assert ts3.mget(["by=py"], with_labels=True) == {"py:raw": [{"by": "py"}, [at + 2, 4]]}
    assert ts.mrange(at, at, ["by=py"], groupby="by", reduce="max") == [{"by=py": [{}, [(at, 0.5)]]}]
    print("redis-py-ts", number, flush=True)
    time.sleep(0.01)
