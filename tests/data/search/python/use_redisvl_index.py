"""RedisVL's index and query classes."""

from array import array

from common import ABOUT_DOGS, DIMENSIONS, MODE, NOTES, connection, embed, equal, run
from redisvl.index import SearchIndex
from redisvl.query import (
    AggregateHybridQuery,
    CountQuery,
    FilterQuery,
    HybridQuery,
    TextQuery,
    VectorQuery,
    VectorRangeQuery,
)
from redisvl.query.filter import Geo, GeoRadius, Num, Tag, Text


def example(storage, algorithm):
    name = f"vl-{storage}"
    attrs = {"dims": DIMENSIONS, "algorithm": algorithm, "distance_metric": "cosine"}
    types = {"name": "tag", "topic": "tag", "text": "text", "year": "numeric", "place": "geo"}
    fields = [{"name": field, "type": kind} for field, kind in types.items()]
    fields.append({"name": "vector", "type": "vector", "attrs": attrs})
    schema = {"index": {"name": name, "prefix": name, "storage_type": storage}, "fields": fields}
    index = SearchIndex.from_dict(schema, **connection())
    index.create(overwrite=True)
    encode = list if storage == "json" else lambda vector: array("f", vector).tobytes()
    rows = [note | {"vector": encode(embed(note["text"])), "place": f"{n},50"} for n, note in enumerate(NOTES)]
    index.load(rows, id_field="name")
    yield

    def names(query_class, *args, **options):
        return [row["name"] for row in index.query(query_class(*args, return_fields=["name"], **options))]

    equal(index.fetch("cat")["topic"], "pets")
    vector = embed(ABOUT_DOGS)
    equal(names(VectorQuery, vector, "vector", num_results=1), ["dog"])
    equal(names(VectorQuery, vector, "vector", filter_expression=Num("year") > 2023), ["moon"])
    equal(names(VectorRangeQuery, vector, "vector", distance_threshold=0.7), ["dog"])
    for condition, expected in [
        (Tag("topic") == "deep-space", ["moon"]),
        ((Tag("topic") != "pets") & Num("year").between(2021, 2022), ["bread"]),
        ((Text("text") % "blank*") | (Text("text") == "tomato soup"), ["cat", "soup"]),
        (Text("text") % "%rocked%", ["moon"]),
        (Geo("place") == GeoRadius(0, 50, 100, "km"), ["dog", "cat"]),
    ]:
        equal(names(FilterQuery, condition, sort_by="year"), expected)
        equal(index.query(CountQuery(condition)), len(expected))

    # The default stop words would be downloaded from NLTK.
    equal(names(TextQuery, "baking ovens", "text", stopwords=None)[0], "bread")
    hybrid = ("rocket", "text", vector, "vector")
    for query_class, options in [
        (AggregateHybridQuery, {}),
        (HybridQuery, {}),
        (HybridQuery, {"combination_method": "RRF", "yield_combined_score_as": "both"}),
        (HybridQuery, {"combination_method": "LINEAR", "yield_text_score_as": "t", "yield_vsim_score_as": "v"}),
        (HybridQuery, {"vector_search_method": "KNN", "filter_expression": Tag("topic") != "food"}),
        (HybridQuery, {"vector_search_method": "RANGE", "range_radius": 0.7}),
    ]:
        equal(set(names(query_class, *hybrid, stopwords=None, **options)[:2]), {"dog", "moon"})

    pages = index.paginate(FilterQuery(return_fields=["name"], sort_by="year"), page_size=2)
    equal([[row["name"] for row in page] for page in pages], [["dog", "cat"], ["bread", "soup"], ["moon"]])
    equal(SearchIndex.from_existing(name, **connection()).schema.to_dict(), index.schema.to_dict())
    equal(index.info()["num_docs"], 5)
    if MODE != "cluster":  # redis-py cannot route FT._LIST, which has no arguments.
        assert name in index.listall()
    index.update_by_filter(Tag("topic") == "food", {"year": 1999})
    index.drop_by_filter(Num("year") == 1999)
    equal(index.clear(), 3)
    equal(index.query(CountQuery()), 0)
    index.delete()
    assert not index.exists()


run(example("hash", "flat"), example("json", "hnsw"))
