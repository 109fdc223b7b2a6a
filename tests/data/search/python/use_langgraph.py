"""The savers and the store of langgraph-checkpoint-redis."""

import operator
from typing import Annotated, TypedDict

from common import ABOUT_DOGS, DIMENSIONS, NOTES, connect, connection, embed_many, equal, run
from langgraph.checkpoint.redis import RedisSaver
from langgraph.checkpoint.redis.shallow import ShallowRedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore
from langgraph.types import Command, interrupt


class State(TypedDict):
    steps: Annotated[list, operator.add]


def checkpoints(saver_class, kept_steps):
    with saver_class.from_conn_string(**connection()) as saver:
        saver.setup()
        builder = StateGraph(State)
        builder.add_node("draft", lambda _: {"steps": ["drafted"]})
        builder.add_node("review", lambda _: {"steps": [interrupt("Approve?")]})
        graph = builder.add_edge(START, "draft").add_edge("draft", "review").compile(checkpointer=saver)
        thread = f"thread-{saver_class.__name__}"
        config = {"configurable": {"thread_id": thread}}
        graph.invoke({"steps": []}, config, durability="sync")
        yield
        equal(graph.get_state(config).next, ("review",))
        equal(graph.invoke(Command(resume="approved"), config), {"steps": ["drafted", "approved"]})
        equal([state.metadata["step"] for state in graph.get_state_history(config)], kept_steps)
        equal(len(list(saver.list(config, filter={"source": "loop", "step": 2}))), 1)
        saver.delete_thread(thread)
        equal(saver.get(config), None)


def memories():
    store = RedisStore(connect(), index={"dims": DIMENSIONS, "embed": embed_many, "fields": ["text"]})
    store.setup()
    ann, bob = ("users", "ann"), ("users", "bob")
    for note in NOTES:
        store.put(ann, note["name"], note)
    store.put(bob, "dog", {"text": ABOUT_DOGS})
    yield
    equal(store.get(ann, "dog").value, NOTES[0])
    equal([item.value for item in store.search(ann, query=ABOUT_DOGS, limit=1)], NOTES[:1])
    equal({item.key for item in store.search(ann, filter={"topic": "food"})}, {"bread", "soup"})
    equal(len(store.search(("users",))), 6)
    equal(store.list_namespaces(prefix=("users",)), [ann, bob])
    store.delete(ann, "dog")
    equal(store.get(ann, "dog"), None)
    assert store.get(bob, "dog")


run(checkpoints(RedisSaver, [2, 1, 0, -1]), checkpoints(ShallowRedisSaver, [2]), memories())
