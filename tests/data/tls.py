"""Tests TLS through redis-py. Arguments: the port, then the paths of the CA certificate, the
client's certificate and its key."""

import sys

import redis

PORT, CA, CERTIFICATE, KEY = sys.argv[1:]

r = redis.Redis(
    host="localhost",
    port=int(PORT),
    ssl=True,
    ssl_ca_certs=CA,
    ssl_certfile=CERTIFICATE,
    ssl_keyfile=KEY,
    socket_timeout=20,
)
assert r.set("k", b"\x00" * 100_000) and r.get("k") == b"\x00" * 100_000
with r.pipeline(transaction=True) as pipe:
    for number in range(500):
        pipe.rpush("l", number)
    pipe.llen("l")
    assert pipe.execute()[-1] == 500
listener = r.pubsub()
listener.subscribe("channel")
assert listener.get_message(timeout=20)["type"] == "subscribe"
assert r.publish("channel", "hello") == 1
assert listener.get_message(timeout=20)["data"] == b"hello"
print("all went well")
