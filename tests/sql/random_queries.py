"""Makes random statements that need no events. Their results do not depend on the order of rows."""

import itertools

# The forms of an expression of each type. A capital letter in braces stands for an operand of that type.
NUMBER = "{N} + {N};{N} - {N};{N} * {N};{N} / {N};{N} % {N};{N} & {N};{N} | {N};- {N};+ {N};{N}::int;{N} ^ 2"
TEXT = "{T} || {T};{T} || {N};{N}::text;'[1, 2]'::json ->> {N};{T} COLLATE \"C\""
BOOLEAN = (
    "{B} AND {B};{B} OR {B};NOT {B};{B} = {B};{B} < {B};{N} < {N};{N}>={N};{N} = {N};{B} IS NULL;{N} IS NOT NULL;"
    "{B} IS TRUE;{B} IS NOT FALSE;{B} ISNULL;{N} NOTNULL;{B} IS DISTINCT FROM {B};{N} IS NOT DISTINCT FROM {N};"
    "{N} BETWEEN {N} AND {N};{B} NOT BETWEEN {B} AND {B};{N} IN ({N}, 1);{B} NOT IN ({B});{B} = ANY (ARRAY[{B}]);"
    "{T} LIKE {T};{T} NOT ILIKE {T};{T} ~ {T};{T} < {T};{T} ^@ {T};{T} LIKE ANY (ARRAY[{T}]);{T} LIKE {T} ESCAPE '!'"
)
FORMS = {"N": NUMBER.split(";"), "T": TEXT.split(";"), "B": BOOLEAN.split(";")}
LITERALS = {"N": ["1", "2", "3", "7"], "T": ["'1'", "'12'", "'1%'"], "B": ["true", "false", "NULL::bool"]}


def unbracketed(chance, kind="B", depth=3):
    """Returns an expression without brackets around its operands, so that only precedences group them."""
    if depth == 0:
        return chance.choice(LITERALS[kind])
    first, *rest = chance.choice(FORMS[kind]).split("{")
    return first + "".join(unbracketed(chance, part[0], chance.randrange(depth)) + part[2:] for part in rest)


class Queries:
    """Nests joins, groups, windows, set operations and subqueries. Each query has the integer columns a and b."""

    def __init__(self, chance):
        self.chance = chance
        self.aliases = (f"t{number}" for number in itertools.count())

    def statement(self):
        return f"WITH shared(a, b) AS ({self.values()}) {self.query(3)}"

    def values(self):
        numbers = ["0", "1", "1", "2", "3", "NULL::int"]
        rows = [", ".join(self.chance.choices(numbers, k=2)) for _ in range(self.chance.randint(2, 6))]
        return f"VALUES ({'), ('.join(rows)})"

    def source(self, depth):
        """Returns an item of FROM, and its columns."""
        alias = next(self.aliases)
        if depth > 0:
            table = f"({self.query(self.chance.randrange(depth))})"
        else:
            table = self.chance.choice(["shared", f"({self.values()})"])
        return f"{table} {alias}(a, b)", [f"{alias}.a", f"{alias}.b"]

    def number(self, columns):
        one, other = self.chance.choices(columns, k=2)
        computed = [f"{one} + 1", f"coalesce({one}, 0)", f"nullif({one}, {other})", f"{one}::int8", "1::int"]
        return self.chance.choice([one] * 6 + computed)

    def subquery(self, columns):
        """Returns the FROM and WHERE clauses of a subquery that may use the columns, and a value in it."""
        source, own = self.source(self.chance.choice([0, 0, 1]))
        correlation = f"{own[0]} {self.chance.choice(['=', '=', '<'])} {self.number(columns)}"
        condition = self.chance.choice([correlation, correlation, self.condition(own + columns, False)])
        if self.chance.random() < 0.2:
            source, own = self.correlated_source(columns)
            condition = "true"
        return f"FROM {source} WHERE {condition}", own[1]

    def correlated_source(self, columns):
        """Returns a subquery for FROM that uses the columns in several clauses, and its own columns."""
        source, own = self.source(0)
        outer = self.number(columns)
        rest = f"FROM {source} WHERE {self.condition(own + columns)}"
        query = self.chance.choice(
            [
                f"SELECT {own[0]}, {outer} {rest} ORDER BY 1 DESC LIMIT {self.chance.choice([1, 2, outer])}",
                f"SELECT {own[0]}, count(*) + {outer} {rest} GROUP BY 1",
                f"SELECT {own[0]}, {own[1]} {rest} UNION SELECT {outer}, 1",
                f"SELECT {own[0]}, generate_series(1, {outer}) {rest}",
            ]
        )
        alias = next(self.aliases)
        return f"({query}) {alias}(a, b)", [f"{alias}.a", f"{alias}.b"]

    def value(self, columns):
        if self.chance.random() < 0.8:
            return self.number(columns)
        rest, own = self.subquery(columns)
        aggregate = self.chance.choice(["count", "max"])
        value = self.chance.choice([f"(SELECT {aggregate}({own}) {rest})", f"(SELECT {own} {rest} ORDER BY 1 LIMIT 1)"])
        branch = f"CASE WHEN {self.condition(columns, False)} THEN {value} ELSE 0 END"
        return self.chance.choice([value, value, branch, f"coalesce({self.number(columns)}, {value})"])

    def condition(self, columns, has_subqueries=True):
        one = self.number(columns)
        other = self.number(columns)
        negation = self.chance.choice(["", "NOT "])
        tests = [f"{one} = {other}", f"{one} <= {other}", f"{one} > 0", f"{one} IS {negation}NULL", "true"]
        tests += [f"({one} < 2 OR {other} IS NULL)", f"{one} {negation}IN (1, 3)", f"{one} < 3 AND {other} <> 0"]
        if has_subqueries and self.chance.random() < 0.3:
            rest, own = self.subquery(columns)
            tests = [f"{negation}EXISTS (SELECT {rest})", f"{one} {negation}IN (SELECT {own} {rest})"]
            tests += [f"{one} >= ALL (SELECT {own} {rest})", f"({one}, {other}) IN (SELECT a, b FROM shared)"]
        return self.chance.choice(tests)

    def joined(self, depth):
        """Returns a join of up to three sources, and its columns."""
        chance = self.chance
        source, columns = self.source(depth)
        for _ in range(chance.choice([0, 0, 0, 1, 1, 2])):
            if chance.random() < 0.2:
                right, added = self.correlated_source(columns)
                join = f"{chance.choice(['INNER', 'LEFT'])} JOIN LATERAL"
            else:
                right, added = self.source(chance.choice([0, depth]))
                join = f"{chance.choice(['INNER', 'INNER', 'LEFT', 'RIGHT', 'FULL'])} JOIN"
            equality = f"{self.number(columns)} = {self.number(added)}"
            columns += added
            further = self.condition(columns, join != "FULL JOIN" and chance.random() < 0.3)
            both = f"{equality} AND {further}"
            either = f"{both} OR {self.condition(columns, False)} AND {equality}"
            source += f" {join} {right} ON {chance.choice([equality, both, further, either])}"
        return source, columns

    def query(self, depth):
        chance = self.chance
        if depth > 0 and chance.random() < 0.15:
            operator = f"{chance.choice(['UNION', 'INTERSECT', 'EXCEPT'])} {chance.choice(['', 'ALL'])}"
            return f"({self.query(depth - 1)}) {operator} ({self.query(depth - 1)})"

        source, columns = self.joined(depth)
        rest = f"FROM {source} WHERE {chance.choice(['true', self.condition(columns)])}"

        one = self.value(columns)
        other = self.value(columns)
        key, second_key = chance.sample(columns, 2)
        aggregate = f"{chance.choice(['count(', 'count(DISTINCT ', 'min(', 'max('])}{other})"
        grouping = chance.choice([f"{key}", f"ROLLUP ({key})", f"CUBE ({key}, {second_key})"])
        window = f"{chance.choice(['rank()', 'count(*)', f'max({other})'])} OVER (PARTITION BY {key} ORDER BY {one})"
        return chance.choice(
            [
                f"SELECT {one}, {other} {rest}",
                f"SELECT DISTINCT {one}, {other} {rest}",
                f"SELECT {one}, {other} {rest} ORDER BY 1 DESC, 2 LIMIT 3 OFFSET {chance.randrange(2)}",
                f"SELECT DISTINCT ON (1) {key}, {other} {rest} ORDER BY 1, 2",
                f"SELECT {self.value([key])}, {aggregate} {rest} GROUP BY {grouping} HAVING {self.condition([key])}",
                f"SELECT count(*), {aggregate} FILTER (WHERE {self.condition(columns)}) {rest}",
                f"SELECT {key}, {window} {rest}",
                f"SELECT {one}, generate_series(1, {key}) {rest}",
            ]
        )
