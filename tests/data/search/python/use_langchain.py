"""The vector store, caches and chat history of langchain-redis."""

from common import ABOUT_DOGS, NOTES, connection, embed, embed_many, equal, run
from langchain_core.embeddings import Embeddings
from langchain_core.outputs import Generation
from langchain_redis import RedisCache, RedisChatMessageHistory, RedisConfig, RedisSemanticCache, RedisVectorStore
from redisvl.query.filter import Num, Tag


class LocalEmbeddings(Embeddings):
    embed_query = staticmethod(embed)
    embed_documents = staticmethod(embed_many)


def vector_store(storage):
    schema = [{"name": "topic", "type": "tag"}, {"name": "year", "type": "numeric"}]
    config = RedisConfig(index_name=f"lc-{storage}", storage_type=storage, metadata_schema=schema, **connection())
    store = RedisVectorStore(LocalEmbeddings(), config)
    texts = [note["text"] for note in NOTES]
    metadata = [{"topic": note["topic"], "year": note["year"]} for note in NOTES]
    store.add_texts(texts, metadata, keys=[note["name"] for note in NOTES])
    yield
    equal(store.as_retriever().invoke(ABOUT_DOGS)[0].page_content, texts[0])
    found = store.similarity_search(ABOUT_DOGS, filter=(Tag("topic") == "food") & (Num("year") > 2022))
    equal([document.metadata for document in found], [metadata[3]])
    [(document, distance)] = store.similarity_search_with_score(texts[1], k=1)
    equal((document.page_content, round(distance, 4)), (texts[1], 0))
    equal(store.max_marginal_relevance_search(ABOUT_DOGS, k=2)[0].page_content, texts[0])
    equal(store.get_by_ids(["moon"])[0].page_content, texts[4])
    assert store.delete(["dog"])
    equal(len(store.similarity_search(ABOUT_DOGS, k=10)), 4)
    store.index.delete()


def llm_cache(cache, question):
    cache.update("What is the capital of Peru?", "model", [Generation(text="Lima")])
    yield
    equal(cache.lookup(question, "model")[0].text, "Lima")
    equal(cache.lookup(ABOUT_DOGS, "model"), None)
    cache.clear()
    equal(cache.lookup(question, "model"), None)


def chat_history():
    history = RedisChatMessageHistory("user-1", ttl=3600, **connection())
    history.add_user_message("Where are my keys?")
    history.add_ai_message("On the table")
    yield
    equal([message.type for message in history.messages], ["human", "ai"])
    equal([message["content"] for message in history.search_messages("tables")], ["On the table"])
    history.clear()
    equal(len(history), 0)


run(
    vector_store("hash"),
    vector_store("json"),
    llm_cache(RedisCache(**connection()), "What is the capital of Peru?"),
    llm_cache(RedisSemanticCache(LocalEmbeddings(), **connection()), "Which city is Peru's capital?"),
    chat_history(),
)
