"""Proves that a reader allows every value that a writer allows. Each step that it cannot prove is a finding.

It divides the writer's values into cases (cases.py), and shows for each case that it keeps every keyword of the reader.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from .alternatives import Unions
from .cases import Case, Cases, has_type, item_schema, property_schemas
from .findings import Budget, Finding, Search, Versions, closest, under
from .graph import ANYTHING, DYNAMIC, NO_FRACTION, NOTHING, Node
from .limits import BOUNDS, SIZES, Equality, is_lower, listed_values

_STRING: Final = Node(type=["string"])
_UNEVALUATED: Final = {"object": "unevaluatedProperties", "array": "unevaluatedItems"}
_MUST_BE_EQUAL: Final = {"string": ("pattern", "format"), "array": ("uniqueItems",), "integer": (NO_FRACTION,)}


class Proof:
    """One comparison, with its budget."""

    def __init__(self, versions: Versions, budget: Budget) -> None:
        self._say = versions
        self._search = Search(budget)
        self._equality = Equality(budget)
        self._alternatives = Unions()
        self._cases = Cases(budget, self._alternatives)
        self._same_keywords: dict[tuple[Node, Node, tuple[str, ...]], bool] = {}

    def compare(self, writer: tuple[Node, ...], reader: Node) -> list[Finding]:
        """Returns the reasons why the reader may refuse a value that fits all of the writer's nodes.

        :raises TooComplexError: it takes too many steps
        """
        if reader is ANYTHING or any(self._equality.are_same(node, reader) for node in writer):
            return []
        findings = (finding for case in self._cases.of(writer) for finding in self._case(case, reader))
        return self._search.solve((frozenset(writer), reader), lambda: findings)

    def _case(self, case: Case, reader: Node) -> list[Finding]:
        return self._search.solve((frozenset(case.nodes), case.type, reader), lambda: self._keywords(case, reader))

    def _keywords(self, case: Case, reader: Node) -> Iterator[Finding]:
        if any(self._equality.are_same(node, reader) for node in case.nodes):
            return
        if reader is NOTHING:
            yield self._say.not_allowed("present")
        elif not has_type(reader, case.type):
            yield self._say.not_allowed(f"of type {case.type}")
        elif case.values is not None:
            for value in case.values:
                if (is_allowed := self._cases.allows(reader, value)) is None:
                    yield self._say.undecided("a rule")
                elif not is_allowed:
                    yield self._say.value_not_allowed(value, listed_values(reader))
        elif (values := listed_values(reader)) is not None:
            yield self._say.stricter("the values", values)
        else:
            yield from self._limits(case, reader)
            yield from self._unions(case, reader)
            yield from self._conditions(case, reader)
            if case.type == "array":
                yield from self._items(case, reader)
            if case.type == "object":
                yield from self._properties(case, reader)
                yield from self._other_properties(case, reader)
                yield from self._requirements(case, reader)

    def _has_same(self, case: Case, reader: Node, *keywords: str) -> bool:
        for node in case.nodes:
            if (node, reader, keywords) not in self._same_keywords:
                rules = ([side.get(keyword) for keyword in keywords] for side in (node, reader))
                self._same_keywords[node, reader, keywords] = self._equality.are_same(*rules)
        return any(self._same_keywords[node, reader, keywords] for node in case.nodes)

    def _excludes(self, case: Case, node: Node) -> bool:
        return self._cases.are_none((*case.nodes, node), (case.type,))

    def _limits(self, case: Case, reader: Node) -> Iterator[Finding]:
        for keyword in SIZES.get(case.type, BOUNDS):
            if keyword in reader and case.limit(lower=is_lower(keyword)) < case.strictness(keyword, reader[keyword]):
                yield self._say.stricter(keyword, reader[keyword])
        for keyword in _MUST_BE_EQUAL.get(case.type, ()):
            if reader.get(keyword) and reader[keyword] not in case.rules(keyword):
                yield self._say.stricter(keyword, None if reader[keyword] is True else reader[keyword])
        if case.type not in SIZES and (factor := reader.get("multipleOf")):
            factors = [*case.rules("multipleOf"), *([1] if case.type == "integer" else [])]
            # Libraries divide floats: for them, a multiple of 0.1 need not be one of 0.01.
            if not any(
                written == factor or (type(written) is type(factor) is int and not written % factor)
                for written in factors
            ):
                yield self._say.stricter("multipleOf", factor)
        for keyword in (DYNAMIC, _UNEVALUATED.get(case.type, "")):
            if reader.get(keyword, ANYTHING) is not ANYTHING:
                yield self._say.undecided(keyword)

    def _unions(self, case: Case, reader: Node) -> Iterator[Finding]:
        for part in reader.get("allOf", ()):
            yield from self._case(case, part)
        if "anyOf" in reader:
            yield from self._to_closest(case, reader["anyOf"])
        if "oneOf" in reader and not self._has_same(case, reader, "oneOf"):
            if findings := self._to_closest(case, reader["oneOf"]):
                yield from findings
            elif self._may_fit_several(case, reader["oneOf"]):
                yield self._say.overlapping()

    def _to_closest(self, case: Case, union: list[Node]) -> list[Finding]:
        positions = self._alternatives.equal_first(union, case.nodes)
        return closest(self._case(case, union[position]) for position in positions)

    def _may_fit_several(self, case: Case, union: list[Node]) -> bool:
        candidates = self._alternatives.for_objects(union, case.nodes) if case.type == "object" else union
        possible = (branch for branch in candidates if not self._excludes(case, branch))
        return len(list(islice(possible, 2))) > 1

    def _conditions(self, case: Case, reader: Node) -> Iterator[Finding]:
        if "not" in reader and not self._excludes(case, reader["not"]):
            excluded = (reader["not"],)
            if all(self.compare(excluded, negated) for negated in case.rules("not")):
                yield self._say.undecided("`not`")
        if "if" in reader and not self._has_same(case, reader, "if", "then", "else"):
            for inner in self._cases.of((*case.nodes, reader["if"]), (case.type,)):
                yield from self._case(inner, reader.get("then", ANYTHING))
            if self._case(case, reader["if"]):
                yield from self._case(case, reader.get("else", ANYTHING))

    def _items(self, case: Case, reader: Node) -> Iterator[Finding]:
        rest = max(len(node.get("prefixItems", ())) for node in (reader, *case.nodes))
        for index in range(int(min(rest + 1, -case.limit(lower=False)[0]))):
            findings = self.compare(case.item(index), item_schema(reader, index))
            yield from under("[]" if index == rest else f"[{index}]", findings)
        if "contains" in reader and not self._has_same(case, reader, "contains", "minContains", "maxContains"):
            yield self._say.undecided("`contains`")

    def _properties(self, case: Case, reader: Node) -> Iterator[Finding]:
        declared = _declared(case)
        for name in declared | reader.get("properties", {}):
            written = case.property(name)
            for schema in property_schemas(reader, name, in_doubt=True):
                findings = under(f".{name}", self.compare(written, schema))
                if findings and name not in declared and not written:
                    findings = [self._say.only_in_reader(name, lenient=True)]
                elif findings and schema is NOTHING and name not in reader.get("properties", ()):
                    findings = [self._say.only_in_writer(name, lenient=True)]
                yield from findings

    def _other_properties(self, case: Case, reader: Node) -> Iterator[Finding]:
        """Compares the properties that neither side names."""
        patterns = reader.get("patternProperties", {})
        for pattern, schema in patterns.items():
            yield from under(f"./{pattern}/", self._unnamed(case, schema, pattern, skipped=set()))
        schema = reader.get("additionalProperties", ANYTHING)
        findings = under(".*", self._unnamed(case, schema, None, skipped=set(patterns)))
        yield from [self._say.closed()] if findings and schema is NOTHING else findings
        if "propertyNames" in reader and self.compare((_STRING, *case.rules("propertyNames")), reader["propertyNames"]):
            is_closed = not self._unnamed(case, NOTHING, None, skipped=set())
            if not is_closed or not all(self._cases.allows(reader["propertyNames"], name) for name in _declared(case)):
                yield self._say.stricter("propertyNames")

    def _unnamed(self, case: Case, schema: Node, pattern: str | None, skipped: set[str]) -> list[Finding]:
        """Compares the unnamed properties that match `pattern`, and none of `skipped`.

        One of the writer's nodes must tell.
        """

        def by(node: Node) -> list[Finding]:
            own = node.get("patternProperties", {})
            possible = [subschema for other, subschema in own.items() if other not in skipped]
            possible = [own[pattern]] if pattern in own else [*possible, node.get("additionalProperties", ANYTHING)]
            return [finding for subschema in possible for finding in self.compare((subschema,), schema)]

        return closest(map(by, case.nodes or (ANYTHING,)))

    def _requirements(self, case: Case, reader: Node) -> Iterator[Finding]:
        required = case.required()
        for name in reader.get("required", ()):
            if name not in required:
                yield self._say.required(name, has_default=name in reader.defaults)
        for name, needed in reader.get("dependentRequired", {}).items():
            present = required.union([name], *(rule.get(name, ()) for rule in case.rules("dependentRequired")))
            if not present.issuperset(needed) and NOTHING not in case.property(name):
                yield self._say.stricter("the dependency", {name: needed})
        for name, schema in reader.get("dependentSchemas", {}).items():
            known = (rule[name] for rule in case.rules("dependentSchemas") if name in rule)
            for inner in self._cases.of((*case.nodes, *known), ("object",)):
                yield from self._case(inner, schema) if NOTHING not in case.property(name) else ()


def _declared(case: Case) -> dict[str, Any]:
    return {name: None for properties in case.rules("properties") for name in properties}
