"""Counts on one connection of redis-py, which renews its token. The arguments are the token's file and the port."""

import itertools
import sys
import time
from pathlib import Path

import redis
from redis.auth.token import SimpleToken
from redis.credentials import StreamingCredentialProvider

sys.stderr = sys.stdout


class FileProvider(StreamingCredentialProvider):
    def __init__(self):
        self.token = Path(sys.argv[1]).read_text()

    def get_credentials(self):
        return "app", self.token

    def on_next(self, callback):
        self.renew = callback

    def on_error(self, callback):
        pass

    def is_streaming(self):
        return True

    def poll(self):
        token = Path(sys.argv[1]).read_text()
        if token != self.token:
            self.token = token
            self.renew(SimpleToken(token, -1, 0, {"oid": "app"}))


provider = FileProvider()
client = redis.Redis("127.0.0.1", int(sys.argv[2]), credential_provider=provider)
first = client.client_id()
for number in itertools.count():
    provider.poll()
    assert client.incr("redis-py") == number + 1
    assert client.client_id() == first
    print("redis-py", number, flush=True)
    time.sleep(0.02)
