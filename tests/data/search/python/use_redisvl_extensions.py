"""RedisVL's semantic cache, router and message histories."""

from common import ABOUT_DOGS, NOTES, connection, embed, equal, run
from redisvl.extensions.cache.llm import SemanticCache
from redisvl.extensions.message_history import MessageHistory, SemanticMessageHistory
from redisvl.extensions.router import Route, SemanticRouter
from redisvl.query.filter import Tag
from redisvl.utils.vectorize import CustomVectorizer

VECTORIZER = CustomVectorizer(embed)


def semantic_cache():
    def open_cache():
        fields = [{"name": "user", "type": "tag"}]
        return SemanticCache("vl-cache", 0.2, 3600, VECTORIZER, fields, **connection())

    cache = open_cache()
    key = cache.store("What is the capital of Peru?", "Lima", filters={"user": "ann"})
    yield
    question = "Which city is Peru's capital?"
    equal(cache.check(question, filter_expression=Tag("user") == "ann")[0]["response"], "Lima")
    equal(cache.check(question, filter_expression=Tag("user") == "bob"), [])
    equal(cache.check(ABOUT_DOGS), [])
    cache.update(key, metadata={"checked": True})
    # A second instance compares its schema with FT.INFO.
    equal(open_cache().check(question)[0]["metadata"], {"checked": True})
    cache.clear()
    equal(cache.check(question), [])
    cache.delete()


def semantic_router():
    routes = [Route(name=note["name"], references=[note["text"]], distance_threshold=0.7) for note in NOTES]
    router = SemanticRouter("vl-router", routes, VECTORIZER, **connection())
    yield
    equal(router(ABOUT_DOGS).name, "dog")
    equal(router("Quarterly tax returns").name, None)
    equal({match.name for match in router.route_many("Tomato soup with baked bread", max_k=3)}, {"bread", "soup"})
    router.add_route_references("moon", ["Telescopes show distant galaxies"])
    equal(router("A galaxy in my telescope").name, "moon")
    equal(len(router.get_route_references("moon")), 2)
    router.remove_route("dog")
    equal(router(ABOUT_DOGS).name, None)
    router.delete()


def message_histories():
    plain = MessageHistory("vl-plain", **connection())
    semantic = SemanticMessageHistory("vl-semantic", vectorizer=VECTORIZER, distance_threshold=0.7, **connection())
    texts = [note["text"] for note in NOTES]
    for history in plain, semantic:
        history.add_messages([{"role": "user", "content": text} for text in texts])
        history.store("Is the dog awake?", "Yes", session_tag="other session")
    yield
    equal(semantic.get_relevant(ABOUT_DOGS, as_text=True), texts[:1])
    for history in plain, semantic:
        equal(history.get_recent(top_k=2, as_text=True), texts[-2:])
        equal(history.count("other session"), 2)
        history.drop()
        equal([message["content"] for message in history.messages], texts[:-1])
        history.clear()
        equal(history.messages, [])
        history.delete()


run(semantic_cache(), semantic_router(), message_histories())
