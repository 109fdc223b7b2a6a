"""redis-py 8 with its default settings. Takes a port; see suites/endpoint/restarts.rs for the output."""

import sys
import threading
import time

import redis


def count(key: str, client: redis.Redis) -> None:
    while True:
        try:
            outcome = str(client.incr(key))
        except redis.RedisError as error:
            outcome = f"! {error!r}"
        sys.stdout.write(f"{key} {outcome}\n")
        sys.stdout.flush()
        time.sleep(0.005)


if not redis.__version__.startswith("8."):
    sys.exit(f"expected redis-py 8, found {redis.__version__}")
port = int(sys.argv[1])
# Only the first of these retries by default.
threading.Thread(target=count, args=("redis-py", redis.Redis("127.0.0.1", port)), daemon=True).start()
count("redis-py-url", redis.from_url(f"redis://127.0.0.1:{port}"))
