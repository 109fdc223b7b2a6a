"""Uses the JSON and probabilistic APIs of redis-py. The argument is the server's port."""

import sys

import redis

client = redis.Redis(host="127.0.0.1", port=int(sys.argv[1]), decode_responses=True)
assert {"ReJSON", "bf"} <= {module["name"] for module in client.module_list()}
assert {"ReJSON", "bf"} <= {module["name"] for module in client.info()["modules"]}

bloom = client.bf()
assert bloom.create("bloom", 0.01, 2, expansion=4)
assert bloom.madd("bloom", "a", "b", "c", "a") == [1, 1, 1, 0]
assert (bloom.info("bloom").capacity, bloom.card("bloom")) == (10, 3)
cursor, chunk = bloom.scandump("bloom", 0)
while cursor:
    bloom.loadchunk("copy", cursor, chunk)
    cursor, chunk = bloom.scandump("bloom", cursor)
assert bloom.mexists("copy", "a", "c", "z") == [1, 1, 0]

cuckoo = client.cf()
assert cuckoo.create("cuckoo", 1000, bucket_size=4)
assert cuckoo.insertnx("cuckoo", ["a", "b", "a"]) == [1, 1, 0]
assert cuckoo.delete("cuckoo", "a") and not cuckoo.exists("cuckoo", "a")
assert cuckoo.info("cuckoo").deletedNum == 1

counts = client.cms()
assert counts.initbyprob("counts", 0.01, 0.01)
assert counts.incrby("counts", ["a", "b"], [5, 2]) == [5, 2]
assert counts.merge("counts", 1, ["counts"], ["3"])
assert (counts.query("counts", "a"), counts.info("counts").count) == ([15], 21)

top = client.topk()
assert top.reserve("top", 2, 50, 4, 0.9)
assert top.incrby("top", ["a", "b", "c"], [1, 5, 9]) == [None, None, "a"]
assert top.list("top", withcount=True) == ["c", 9, "b", 5]

digest = client.tdigest()
assert digest.create("digest") and digest.add("digest", list(range(1, 11)))
assert digest.quantile("digest", 0.5, 0.9) == [6, 10]
assert (digest.rank("digest", 3), digest.info("digest").compression) == ([2], 100)

json = client.json()
assert json.set("doc", "$", {"name": "Zoë", "visits": 1, "tags": ["a"]})
assert json.numincrby("doc", "$.visits", 2) == [3]
assert json.arrappend("doc", "$.tags", "b") == [2]
assert json.merge("doc", "$", {"name": None})
assert json.get("doc") == {"visits": 3, "tags": ["a", "b"]}
assert json.mget(["doc", "missing"], "$.visits") == [[3], None]
assert json.delete("doc") == 1

print("all went well")
