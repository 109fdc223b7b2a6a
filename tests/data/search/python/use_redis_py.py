"""The search API of redis-py. The argument is the protocol version."""

import struct
import sys

from common import connect, equal, run
from redis.commands.search import reducers
from redis.commands.search.aggregation import AggregateRequest
from redis.commands.search.field import NumericField, TagField, TextField, VectorField
from redis.commands.search.hybrid_query import (
    HybridPostProcessingConfig,
    HybridQuery,
    HybridSearchQuery,
    HybridVsimQuery,
)
from redis.commands.search.index_definition import IndexDefinition
from redis.commands.search.query import Query


def example(protocol):
    # Without legacy responses, both protocols are parsed into the same classes.
    client = connect(protocol=protocol, decode_responses=True, legacy_responses=False)
    name, alias = f"py{protocol}", f"py{protocol}-alias"
    index = client.ft(name)
    vector = VectorField("vector", "HNSW", {"TYPE": "FLOAT32", "DIM": 2, "DISTANCE_METRIC": "L2"})
    index.create_index([TextField("title"), NumericField("price"), vector], definition=IndexDefinition([f"{name}:"]))
    for n, title in enumerate(["running shoes", "walking shoes", "wool hat", "rain coat"]):
        fields = {"title": title, "price": n, "color": ["red", "blue"][n % 2], "vector": struct.pack("<2f", n, 0)}
        client.hset(f"{name}:{n}", mapping=fields)
    index.alter_schema_add([TagField("color")])
    index.aliasadd(alias)
    yield
    found = client.ft(alias).search(Query("shoe @color:{blue}").return_fields("title").with_scores())
    equal([document.title for document in found.docs], ["walking shoes"])
    equal(index.info()["num_docs"], 4)
    params = {"v": struct.pack("<2f", 3, 0)}
    found = index.search(Query("*=>[KNN 2 @vector $v AS d]").sort_by("d").return_fields("d"), params)
    equal([(document.id, document.d) for document in found.docs], [(f"{name}:3", "0"), (f"{name}:2", "1")])

    sums = AggregateRequest().group_by("@color", reducers.sum("@price").alias("sum")).sort_by("@sum")
    page = index.aggregate(sums.cursor(count=1))
    equal(page.rows, [["color", "red", "sum", "2"]])
    equal(index.aggregate(page.cursor).rows, [["color", "blue", "sum", "4"]])

    hybrid = HybridQuery(HybridSearchQuery("hat"), HybridVsimQuery("@vector", "$v"))
    steps = HybridPostProcessingConfig().load("@title", decode_field=True).limit(0, 2)
    found = index.hybrid_search(hybrid, post_processing=steps, params_substitution=params)
    equal([row["title"] for row in found.results], ["wool hat", "rain coat"])

    assert "INTERSECT" in index.explain("wool hat")
    equal(sorted(index.tagvals("color")), ["blue", "red"])
    index.aliasupdate(alias)
    equal(list(index.aliaslist()), [alias])
    index.aliasdel(alias)
    index.dropindex(delete_documents=True)
    equal([client.exists(f"{name}:{n}") for n in range(4)], [0] * 4)


run(example(int(sys.argv[1])))
