"""Generates schemas, documents, queries and pipelines.

A comment that starts with "Listed" marks input that is left out, because docs/reference/search.md lists how Redis Stack differs.
"""

import json
import random
import re
import struct
from dataclasses import dataclass, field

WORDS = ["walk", "walking", "walked", "jump", "jumps", "red", "green", "blue", "try", "tried", "fly", "flying", "shoe", "shoes",
         "smith", "smyth", "jon", "john", "sofa", "couch", "müller", "miller", "15", "2024", "x1", "snake_case"]
TAGS = ["red", "Red", "green", "dark blue", "a-b", "kim@example.org", "15", "1.5", "größe", "x_y", "c:\\dir"]
DOCUMENTS = 40
NUMBERS = [-7, -1.5, 0, 1, 2, 3, 4.25, 10, 15, 99, 1700000000]

Word = str | bytes


@dataclass
class Case:
    """A command, and the parts of its reply that are determined."""

    words: list[Word]
    sorted_by: list[str] = field(default_factory=list)
    # A limit may cut through equal rows, so only the values of `sorted_by` are determined.
    is_cut: bool = False


def escape(tag: str) -> str:
    return "".join(letter if letter.isalnum() or letter == "_" else "\\" + letter for letter in tag)


class Generator:
    """The commands for one index."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.is_json = self.chance(0.5)
        self.dialect = 1
        self.needs_verbatim = False
        self.parameters: list[Word] = []
        self.options = {
            "t": "TEXT" + self.maybe(" WEIGHT 2") + self.maybe(" SORTABLE"),
            "u": "TEXT" + self.pick("", "", " NOSTEM", " PHONETIC dm:en"),
            "g": "TAG INDEXMISSING" + self.maybe(" SEPARATOR ;") + self.maybe(" CASESENSITIVE"),
            "c": "TAG" + self.pick("", " SORTABLE", " SORTABLE UNF"),
            "n": "NUMERIC INDEXMISSING" + self.maybe(" SORTABLE"),
            "m": "NUMERIC" + self.maybe(" SORTABLE"),
            "id": "NUMERIC SORTABLE",
            "p": "GEO",
            "z": "GEOSHAPE " + self.pick("FLAT", "SPHERICAL"),
            "v": "VECTOR FLAT 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC " + self.pick("L2", "IP", "COSINE"),
        }
        # Listed: Redis returns a SORTABLE field of JSON without its array in dialect 3, and omits its null.
        self.has_copies = not self.is_json or self.chance(0.4)
        if not self.has_copies:
            self.options = {name: options.split(" SORTABLE")[0] for name, options in self.options.items()}
        self.has_synonyms = self.chance(0.2)

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def pick(self, *choices):
        return self.rng.choice(choices)

    def maybe(self, text: str, probability: float = 0.3) -> str:
        return text if self.chance(probability) else ""

    def setup(self) -> list[list[Word]]:
        create: list[Word] = ["FT.CREATE", "i", "ON", "JSON" if self.is_json else "HASH", "PREFIX", "1", "d:"]
        create += self.maybe("STOPWORDS 0", 0.2).split()
        if self.chance(0.2):
            create += ["FILTER", self.pick("@id > 3", "!@id < 9", "@id % 5 != 0")]
        create.append("SCHEMA")
        for name, options in self.options.items():
            create += [f"$.{name}" if self.is_json else name, "AS", name, *options.split()]
        commands: list[list[Word]] = [["FLUSHALL"], create]
        if self.has_synonyms:
            commands += [f"FT.SYNUPDATE i {group}".split() for group in ("a SKIPINITIALSCAN sofa couch", "b SKIPINITIALSCAN couch red")]
        return commands + [self.document(number) for number in range(DOCUMENTS)]

    def text(self) -> str:
        words = [self.pick(*WORDS) for _ in range(self.rng.randint(1, 5))]
        cased = [word.capitalize() if self.chance(0.2) else word for word in words]
        return "".join(word + self.pick(" ", " ", " ", ", ", "-", " the ") for word in cased[:-1]) + cased[-1]

    def shape(self) -> str:
        x, y, size = self.rng.uniform(-30, 10), self.rng.uniform(0, 40), self.rng.uniform(1, 35)
        # Listed: Redis uses an ellipsoid, which matters close to long edges.
        scale = 1 if "FLAT" in self.options["z"] else 0.01
        corners = [f"{x * scale:.6f} {y * scale:.6f}" for x, y in ((x, y), (x + size, y), (x + size, y + size), (x, y + size))]
        return f"POINT({corners[1]})" if self.chance(0.3) else f"POLYGON(({', '.join(corners[: self.pick(3, 4)] + corners[:1])}))"

    def vector(self) -> list[float]:
        return [self.rng.randint(-4096, 4096) / 4096 for _ in range(3)]

    def document(self, number: int) -> list[Word]:
        tags = self.rng.sample(TAGS, self.rng.randint(1, 3))
        optional = {
            "u": [self.text(), self.text()] if self.is_json and self.chance(0.3) else self.text(),
            "g": tags if self.is_json else (" ;" if ";" in self.options["g"] else ", ").join(tags),
            "n": None if not self.has_copies and self.chance(0.1) else self.pick(*NUMBERS),
            "z": self.shape(),
            "v": self.vector() if self.is_json else struct.pack("<3f", *self.vector()),
        }
        fields = {name: value for name, value in optional.items() if self.chance(0.8)}
        # Listed: in Redis a phrase can span two fields. No phrase starts with the last word.
        fields |= {"t": f"{self.text()} {self.pick('north', 'south')} {self.text()} end", "c": self.pick("Oslo", "Bergen", "oslo", "rome", "12"), "m": self.pick(*NUMBERS), "id": number}
        if number == DOCUMENTS - 1:
            # Listed: Redis can misjudge the last document with an excluded word, if it has that in another field.
            fields["t"] = fields["u"] = " end ".join([*WORDS, "last"])
        # Listed: Redis rounds places. None of these is within a metre of a circle's edge.
        fields["p"] = f"{self.rng.uniform(10, 12):.1f},{self.rng.uniform(50, 52):.1f}"
        if self.is_json:
            return ["JSON.SET", f"d:{number}", "$", json.dumps(fields)]
        return ["HSET", f"d:{number}", *(word if isinstance(word, bytes) else str(word) for pair in fields.items() for word in pair)]

    def parameter(self, value: Word) -> str:
        self.parameters += [f"p{len(self.parameters)}", value]
        return f"${self.parameters[-2]}"

    def operand(self, value: str) -> str:
        return self.parameter(value) if self.dialect > 1 and self.chance(0.15) else value

    def term(self, is_scoped: bool = False, allows_patterns: bool = True) -> str:
        # Listed: Redis finds a phrase of one repeated word wherever the word is.
        word, other = self.rng.sample(WORDS, 2)
        # Listed: Redis accepts a phrase in another field than the one that is searched.
        forms = [f'"{word}"', word.capitalize()] + [f'"{word} {other}"'] * (not is_scoped)
        # Listed: patterns in Redis also match stems.
        if allows_patterns and word.isalpha() and word not in ("walk", "jump", "shoe", "try", "fly", "tried", "flying"):
            forms += [f"{word[:3]}*", f"%{word}%"]
            if self.dialect > 1:
                forms += [f"*{word[-3:]}", f"*{word[:3]}*", f"w'{word[0]}?{word[2:]}'", f"w'{word[:2]}*{word[-1]}'"]
        return self.operand(word) if self.chance(0.6) else self.pick(*forms)

    def tag(self) -> str:
        tag = self.pick(*TAGS)
        if self.chance(0.2):
            return self.pick(escape(tag[:2]) + "*", "*" + escape(tag[-2:]))
        return self.operand(escape(tag))

    def condition(self) -> str:
        low, high = sorted(self.rng.sample(NUMBERS, 2))
        name = self.pick("n", "m")
        forms = [
            lambda: "@g:{" + self.pick("|", " | ").join(self.tag() for _ in range(self.pick(1, 1, 2, 3))) + "}",
            lambda: "@c:{" + self.pick("oslo", "BERGEN", "ro*", "12") + "}",
            lambda: f"@{name}:[{self.maybe('(')}{self.operand(str(low))} {self.maybe('(')}{self.pick(high, high, '+inf')}]",
            lambda: f"@p:[11 51 {self.rng.randrange(10, 90, 10)} {self.pick('km', 'mi')}]",
        ]
        if self.dialect > 1:
            forms += [
                lambda: f"@{name}{self.pick('>', ' >= ', '<', '<=', '==', '!=')}{self.operand(str(low))} ",
                lambda: f"ismissing(@{self.pick('g', 'n')})",
                lambda: f"@v:[VECTOR_RANGE 0.8 {self.parameter(struct.pack('<3f', *self.vector()))}]",
            ]
            # Listed: Redis loses matches of two shapes.
            if not any(str(value).startswith("PO") for value in self.parameters):
                forms.append(lambda: f"@z:[{self.pick('WITHIN', 'CONTAINS', 'INTERSECTS', 'DISJOINT')} {self.parameter(self.shape())}]")
        return self.pick(*forms)()

    def clause(self, depth: int, is_text: bool) -> str:
        if depth > 0 and self.chance(0.3):
            return f"({self.query(depth - 1, is_text)})" + self.maybe("=>{$weight: 2}", 0.1)
        if is_text or self.chance(0.35):
            return self.term(is_scoped=is_text)
        if self.chance(0.35):
            scoped = f"@{self.pick('t', 'u', 't|u')}:{self.clause(depth, True)}"
            # Listed: from dialect 2 on, Redis sometimes searches the following words in the field too.
            return f"({scoped})" if self.dialect > 1 else scoped
        return self.condition()

    def query(self, depth: int, is_text: bool = False) -> str:
        text = ""
        for position in range(self.pick(1, 1, 2, 2, 3)):
            sign, clause = self.pick("", "", "", "", "", "-", "-", "~"), self.clause(depth, is_text)
            # Listed: Redis misjudges some documents when a shape, a vector range or an exclusion is excluded.
            sign = "" if re.search(r"@[zv]|!=|[( ]-\D", clause) else sign
            # Listed: Redis does not stem excluded words, and reads -15 as a word.
            self.needs_verbatim |= sign == "-"
            # Listed: in dialect 1, Redis takes what follows | for another tag, or searches it in the same field.
            is_open = self.dialect == 1 and (text.endswith("}") or "@t" in text or "@u" in text) and ("@" in clause or sign or text.endswith("}"))
            if position:
                text = f"{text} " if self.chance(0.67) else f"({text}) | " if is_open else f"{text} | "
            signed = f"{sign}({clause})" if sign and clause[0].isdigit() else sign + clause
            # Listed: from dialect 2 on, Redis sometimes applies a sign to the following words too.
            text += f"({signed})" if sign and self.dialect > 1 else signed
        return text

    def near(self) -> list[Word]:
        """Returns a query of words that must be close, and its options."""
        # Listed: Redis knows the positions of only one form or alternative, and loses matches if a clause has no words.
        self.needs_verbatim = True
        clauses = [self.pick("{}" if self.dialect > 1 else "({})", "({})=>{{$weight: 2}}").format(word) for word in self.rng.sample(WORDS[:8], 2)]
        clauses += ["(north|south)", f'"{self.pick(*WORDS[8:])} end"']
        text = " ".join(self.rng.sample(clauses, self.pick(2, 2, 3)))
        slop, is_ordered = self.pick(0, 1, 2, 5, 120), self.chance(0.5)
        if self.chance(0.5):
            return [f"({text})=>{{$slop: {slop}; $inorder: {str(is_ordered).lower()}}}"]
        return [text, "SLOP", str(slop)] + ["INORDER"] * is_ordered

    def search(self) -> Case:
        query = self.near() if self.chance(0.15) else [self.query(0, is_text=True), "INFIELDS", "1", "t"] if self.chance(0.05) else [self.query(2)]
        case = Case(["FT.SEARCH", "i", *query])
        case.words += (self.maybe("VERBATIM ", 0.1) + self.maybe("INKEYS 3 d:1 d:2 d:9", 0.03)).split()
        # Redis Stack crashes on some sorts in dialect 4.
        if self.dialect < 4 and self.chance(0.15):
            case.sorted_by, case.is_cut = [self.pick("m", "id")], True
            case.words += f"RETURN 2 m id SORTBY {case.sorted_by[0]} {self.pick('ASC', 'DESC')} LIMIT {self.pick(0, 3)} 5".split()
        else:
            case.words += (self.pick("NOCONTENT", "NOCONTENT", "", "RETURN 3 t n g", "RETURN 4 c AS city u") + " LIMIT 0 100").split()
        return case

    def nearest(self) -> Case:
        probe = self.parameter(struct.pack("<3f", *self.vector()))
        # Listed: Redis does not stem the filter.
        self.needs_verbatim = True
        scope = "*" if self.chance(0.2) else self.condition() if self.chance(0.5) else f"({self.query(0)})"
        return Case(["FT.SEARCH", "i", f"{scope}=>[KNN {self.pick(1, 3, 8)} @v {probe} AS d]", "SORTBY", "d", "RETURN", "1", "id"], ["id"])

    def highlight(self) -> Case:
        query = self.pick(" ", "|").join(self.term(allows_patterns=False) for _ in range(self.pick(1, 2)))
        return Case(["FT.SEARCH", "i", query, *f"RETURN 1 t HIGHLIGHT {self.maybe('TAGS [ ]')} LIMIT 0 100".split()])

    def number(self, depth: int) -> str:
        if depth == 0:
            return self.pick("@m", "@id", "@id", "2", "0.5", "7", "-3")
        inner = self.number(depth - 1)
        return self.pick(
            f"{inner} {self.pick('+', '-', '*')} {self.number(depth - 1)}",
            f"{inner} / {self.pick(2, -3, 0.5)}",  # Listed: a division by zero.
            f"({self.number(0)} * 3) % {self.pick(2, 3.5, 7)}",
            f"(({inner}) ^ 2)",  # Listed: the precedence of ^.
            f"{self.pick('abs', 'ceil', 'floor')}({inner})",
            f"{self.pick('sqrt', 'log', 'log2')}(abs({inner}) + 1)",  # Listed: comparisons with NaN.
            f"{self.pick('minute', 'hour', 'day', 'month', 'year', 'dayofweek', 'dayofmonth', 'dayofyear', 'monthofyear')}(@id * 54321987)",
            f"strlen({self.string(depth - 1)})",
            f"contains({self.string(depth - 1)}, {self.pick('o', 'oo', 'al', '')!r})",
            f"({self.predicate(depth - 1)})",
        )

    def string(self, depth: int) -> str:
        if depth == 0:
            # Listed: in dialect 3, Redis cannot compute with a string from JSON.
            stored = "'rome'" if self.is_json and self.dialect > 2 else "@c"
            return self.pick(stored, stored, "'Oslo'", '"fooo bar"', "''")
        inner = self.string(depth - 1)
        return self.pick(
            f"{self.pick('upper', 'lower')}({inner})",
            f"substr({inner}, {self.rng.randint(0, 5)}, {self.rng.randint(0, 5)})",
            f"substr('Trondheim', {self.rng.randint(-8, -4)}, {self.rng.randint(-3, 5)})",  # Listed: counting back beyond the start.
            f"format('%s-%s', {inner}, {self.number(0)})",
            f"timefmt(@id * 54321987{self.pick('', ', ' + repr('%d %b %Y %H:%M'))})",
        )

    def predicate(self, depth: int) -> str:
        operator = self.pick("==", "!=", "<", "<=", ">", ">=")
        if depth > 0 and self.chance(0.4):
            # Listed: in Redis, && does not bind more tightly than ||.
            return f"({self.predicate(depth - 1)} {self.pick('&&', '||')} {self.predicate(depth - 1)})"
        return self.maybe("!", 0.2) + self.pick(
            f"{self.number(depth)} {operator} {self.number(0)}",
            f"{self.string(depth)} {operator} {self.string(0)}",
            f"startswith({self.string(depth)}, 'O')",
            "exists(@n)",
        )

    def group(self, is_sorted: bool) -> list[Word]:
        reducers = ["COUNT 0", "COUNT_DISTINCT 1 @c", "TOLIST 1 @c", "TOLIST 1 @n", "FIRST_VALUE 4 @c BY @id DESC",
                    "RANDOM_SAMPLE 2 @m 100", f"QUANTILE 2 @id {self.pick(0, 0.25, 0.5, 0.9, 1)}"]
        reducers += [f"{name} 1 @m" for name in ("SUM", "MIN", "MAX", "AVG", "STDDEV")] + ["FIRST_VALUE 1 @c"] * 4 * is_sorted
        keys = ["0", "1 @c", "2 @c @m"]
        # Listed: a JSON null in dialect 3.
        if not self.is_json or self.dialect < 3:
            keys.append("1 @n")
            reducers.append("COUNT_DISTINCT 1 @n")
        text = "GROUPBY " + self.pick(*keys)
        for position, reducer in enumerate(self.rng.sample(reducers, self.pick(1, 2))):
            text += f" REDUCE {reducer}" + self.maybe(f" AS r{position}", 0.9 + position)
        return [*text.split()]

    def aggregate(self) -> Case:
        case = Case(["FT.AGGREGATE", "i", "*" if self.chance(0.7) else self.condition()])
        if not self.is_json and self.chance(0.2):
            # Listed: after LOAD *, Redis compares numbers as strings.
            case.words += ["LOAD", "*", "APPLY", self.string(2), "AS", "a", "FILTER", f"@c != {self.string(1)}", "SORTBY", "1", "@c", "MAX", "99"]
            case.sorted_by = ["c"]
            return case
        case.words += ["LOAD", "4", "@id", "@c", "@m", "@n"]
        for position in range(self.pick(0, 1, 1, 2)):
            if self.chance(0.4):
                case.words += ["FILTER", self.predicate(self.pick(0, 1, 2))]
            else:
                case.words += ["APPLY", self.pick(self.number, self.string)(self.pick(1, 2)), "AS", f"a{position}"]
        if self.chance(0.4):
            case.sorted_by = ["id"]
            order = f"SORTBY 4 @{self.pick('c', 'm')} {self.pick('ASC', 'DESC')} @id {self.pick('ASC', 'DESC')} "
            case.words += (order + self.pick("", "MAX 7", "LIMIT 2 30")).split()
        if self.chance(0.4):
            case.words += self.group(bool(case.sorted_by))
            case.sorted_by = []
        return case

    def case(self) -> Case:
        self.dialect, self.parameters = self.pick(1, 2) if self.is_json and self.has_copies else self.pick(1, 2, 3, 4), []
        self.needs_verbatim = False
        kinds = [self.search] * 6 + [self.aggregate] * 4 + [self.nearest] * (self.dialect > 1) + [self.highlight] * (not self.is_json)
        case = self.pick(*kinds)()
        # Listed: Redis finds a stem in a NOSTEM field.
        if case.words[0] == "FT.SEARCH" and (self.needs_verbatim or "NOSTEM" in self.options["u"]):
            case.words.append("VERBATIM")
        case.words += ["PARAMS", str(len(self.parameters)), *self.parameters] if self.parameters else []
        case.words += ["DIALECT", str(self.dialect)]
        return case
