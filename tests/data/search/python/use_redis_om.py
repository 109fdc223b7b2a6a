"""The hash and JSON models of Redis OM for Python."""

from array import array

from common import ABOUT_DOGS, DIMENSIONS, NOTES, connect, embed, equal, run
from redis_om import EmbeddedJsonModel, Field, HashModel, JsonModel, KNNExpression, Migrator, VectorFieldOptions

CLIENT = connect(decode_responses=True)
VECTOR = VectorFieldOptions.flat(VectorFieldOptions.TYPE.FLOAT32, DIMENSIONS, VectorFieldOptions.DISTANCE_METRIC.COSINE)


class Note(HashModel, index=True):
    name: str = Field(index=True)
    topic: str = Field(index=True)
    year: int = Field(index=True, sortable=True)
    text: str = Field(index=True, full_text_search=True)

    class Meta:
        database = CLIENT


class Author(EmbeddedJsonModel, index=True):
    city: str = Field(index=True)

    class Meta:
        database = CLIENT
        embedded = True


class Article(JsonModel, index=True):
    name: str = Field(index=True)
    topic: str = Field(index=True)
    year: int = Field(index=True, sortable=True)
    text: str = Field(index=True, full_text_search=True)
    words: list[str] = Field(index=True)
    author: Author
    vector: list[float] = Field([], vector_options=VECTOR)
    distance: float | None = Field(None, index=False)

    class Meta:
        database = CLIENT


def names(query):
    return [found.name for found in query.sort_by("year").all()]


def example():
    Migrator(conn=CLIENT).run()
    for note in NOTES:
        Note(**note).save()
        author = Author(city="La Paz" if note["name"] == "cat" else "Lima")
        Article(**note, author=author, words=note["text"].split(), vector=embed(note["text"])).save()
    yield
    equal(names(Article.find(Article.author.city == "La Paz")), ["cat"])
    equal(names(Article.find(Article.words << ["oven", "rocket"])), ["bread", "moon"])
    nearest = KNNExpression(1, Article.vector, Article.distance, array("f", embed(ABOUT_DOGS)).tobytes())
    equal([found.name for found in Article.find(knn=nearest).all()], ["dog"])
    Migrator(conn=CLIENT).run()
    for model in Note, Article:
        equal(names(model.find((model.topic == "deep-space") | (model.year < 2021))), ["dog", "moon"])
        equal(names(model.find(~(model.topic == "pets") & (model.year <= 2022))), ["bread"])
        equal(names(model.find(model.text % "walking")), ["dog"])
        equal([found.name for found in model.find().sort_by("-year").page(1, 2)], ["soup", "bread"])
        cat = model.find(model.name == "cat").first()
        cat.update(year=2030)
        equal(model.get(cat.pk).year, 2030)
        model.find(model.year > 2023).delete()
        equal(model.find().count(), 3)


run(example())
