"""Connections, data and the embedding model. See ../run for the protocol."""

import os
from functools import cache

import redis
from redis.backoff import NoBackoff

MODE = os.environ["MODE"]
DIMENSIONS = 384
NOTES = [
    {"name": "dog", "topic": "pets", "year": 2020, "text": "Dogs need a long walk every day"},
    {"name": "cat", "topic": "pets", "year": 2021, "text": "Cats sleep on warm blankets"},
    {"name": "bread", "topic": "food", "year": 2022, "text": "Bake the bread in a hot oven"},
    {"name": "soup", "topic": "food", "year": 2023, "text": "Simmer the tomato soup slowly"},
    {"name": "moon", "topic": "deep-space", "year": 2024, "text": "The rocket landed on the moon"},
]
ABOUT_DOGS = "How much exercise does a puppy need?"


@cache
def connect(api=redis, **options):
    """Returns a shared client of `redis` or `redis.asyncio` that follows failovers."""
    pairs = (address.split(":") for address in os.environ["ADDRESSES"].split(","))
    nodes = [(host, int(port)) for host, port in pairs]
    if MODE == "cluster":
        # RedisVL can parse a cluster client's replies only in RESP2.
        options.setdefault("protocol", 2)
        return api.RedisCluster(startup_nodes=[api.cluster.ClusterNode(*node) for node in nodes], **options)
    if MODE == "group":
        once = {"retry": api.retry.Retry(NoBackoff(), 0)}
        return api.Sentinel(nodes, sentinel_kwargs=once).master_for("mymaster", **options)
    return api.Redis(host=nodes[0][0], port=nodes[0][1], **options)


def connection():
    """Returns the connection argument of a framework: a URL, as in its examples, or else a cluster client."""
    if MODE == "cluster":
        return {"redis_client": connect()}
    url = "redis+sentinel://{}/mymaster" if MODE == "group" else "redis://{}"
    return {"redis_url": url.format(os.environ["ADDRESSES"])}


def run(*examples):
    """Runs generators that write, yield for the failover, and read."""
    for example in examples:
        next(example)
    print("written", flush=True)
    input()
    if MODE == "cluster":
        # RedisVL names the node for each query, and redis-py does not retry such calls. They would fail on the
        # dead node until the client has refreshed its topology.
        connect().nodes_manager.initialize()
    for example in examples:
        next(example, None)


def equal(actual, expected):
    assert actual == expected, f"got {actual!r}, expected {expected!r}"


@cache
def model():
    import onnxruntime
    from tokenizers import Tokenizer

    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    directory = os.environ["MODEL"]
    session = onnxruntime.InferenceSession(f"{directory}/onnx/model.onnx", options)
    return Tokenizer.from_file(f"{directory}/tokenizer.json").compile(), session


def embed(text, **_):
    tokenizer, session = model()
    tokens = tokenizer.encode(text)
    ids = list(tokens.ids)[: sum(tokens.attention_mask)]
    inputs = {"input_ids": [ids], "attention_mask": [[1] * len(ids)], "token_type_ids": [[0] * len(ids)]}
    mean = session.run(None, inputs)[0][0].mean(axis=0)
    return (mean / (mean @ mean) ** 0.5).tolist()


def embed_many(texts):
    return [embed(text) for text in texts]
