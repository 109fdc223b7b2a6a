"""LlamaIndex's vector store."""

import redis.asyncio
from common import ABOUT_DOGS, DIMENSIONS, NOTES, connect, embed, equal, run
from llama_index.core import Document, Settings, StorageContext, VectorStoreIndex
from llama_index.core.embeddings import BaseEmbedding
from llama_index.core.vector_stores import MetadataFilter, MetadataFilters
from llama_index.vector_stores.redis import RedisVectorStore
from redisvl.schema import IndexSchema


class LocalEmbedding(BaseEmbedding):
    _get_text_embedding = _get_query_embedding = staticmethod(embed)

    async def _aget_query_embedding(self, query):
        return embed(query)


def example():
    Settings.embed_model = LocalEmbedding()
    types = {"id": "tag", "doc_id": "tag", "text": "text", "topic": "tag", "year": "numeric"}
    fields = [{"name": name, "type": kind} for name, kind in types.items()]
    fields.append({"name": "vector", "type": "vector", "attrs": {"dims": DIMENSIONS, "algorithm": "hnsw"}})
    schema = IndexSchema.from_dict({"index": {"name": "llama", "prefix": "llama"}, "fields": fields})
    store = RedisVectorStore(schema, connect(), connect(redis.asyncio), overwrite=True)
    documents = [
        Document(id_=note["name"], text=note["text"], metadata={"topic": note["topic"], "year": note["year"]})
        for note in NOTES
    ]
    VectorStoreIndex.from_documents(documents, StorageContext.from_defaults(vector_store=store))
    yield
    index = VectorStoreIndex.from_vector_store(store)

    def retrieve(**options):
        return [found.node.ref_doc_id for found in index.as_retriever(**options).retrieve(ABOUT_DOGS)]

    equal(retrieve(similarity_top_k=1), ["dog"])
    filters = [
        MetadataFilter(key="topic", value="food"),
        MetadataFilter(key="year", value=2022, operator=">="),
        MetadataFilter(key="text", value="simmering", operator="text_match"),
    ]
    equal(retrieve(filters=MetadataFilters(filters=filters)), ["soup"])
    store.delete("dog")
    equal(sorted(retrieve(similarity_top_k=10)), ["bread", "cat", "moon", "soup"])
    store.delete_index()
    assert not store.index_exists()


run(example())
