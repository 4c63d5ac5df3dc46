"""Which changes are incompatible, by the rules that Confluent's registry is seen to follow.

They compare two schemas keyword by keyword. So they refuse some harmless changes, and pass some harmful ones, which
proof.py finds.
"""

from collections.abc import Callable, Iterator
from fractions import Fraction
from itertools import islice
from typing import Final

from .alternatives import Unions
from .document import Draft
from .findings import FINDINGS_MAX, Budget, Finding, Search, Versions, closest, under
from .graph import ANYTHING, NOTHING, Node
from .limits import BOUNDS, SIZES, Equality, keeps_limit, listed_values, value_key
from .patterns import matches

_KEYWORDS: Final = {
    "object": (
        *("properties", "required", "additionalProperties", "patternProperties"),
        *("dependentRequired", "dependentSchemas", *SIZES["object"]),
    ),
    "array": ("items", "prefixItems", "uniqueItems", *SIZES["array"]),
    "string": ("pattern", *SIZES["string"]),
    "number": ("multipleOf", *BOUNDS),
}


class Verdict:
    """`lenient` leaves out all rules about properties that only one of the versions declares."""

    def __init__(self, versions: Versions, lenient: bool, draft: Draft, budget: Budget) -> None:
        self._say = versions
        self._is_lenient = lenient
        self._draft = draft
        self._search = Search(budget)
        self._equality = Equality(budget)
        self._alternatives = Unions()
        self._parts: dict[Node, list[Node]] = {}

    def compare(self, writer: Node, reader: Node) -> list[Finding]:
        """Returns the changes that Confluent's rules refuse.

        :raises TooComplexError: it takes too many steps
        """
        return self._search.solve((writer, reader), lambda: self._compare(writer, reader))

    def _compare(self, writer: Node, reader: Node) -> list[Finding]:
        if writer is NOTHING or self._equality.are_same(writer, reader):
            return []
        if reader is NOTHING:
            return [self._say.not_allowed("present")]
        written = self._split(writer) or [ANYTHING]
        read = self._split(reader)
        if len(written) > 1 and len(read) == 1 and _branches(read[0]):
            return self._parts_to_union(writer, read[0])
        if read != [reader] or written != [writer]:
            return self._all_parts(written, read)
        if _branches(writer) or _branches(reader):
            return self._unions(writer, reader)
        return list(self._single(writer, reader))

    def _split(self, node: Node) -> list[Node]:
        """Returns the parts that a value must all fit. Each is one type, union, list of values, `not` or `if`."""
        if node not in self._parts:
            parts = [Node({key: node[key]}) for key in ("enum", "const", "not", "if", "anyOf", "oneOf") if key in node]
            implied = [name for name, keywords in _KEYWORDS.items() if not node.keys().isdisjoint(keywords)]
            typed = [_of_type(node, name) for name in node.get("type", implied)]
            if "type" in node and len(typed) > 1:
                typed = [Node(anyOf=typed)]
            self._parts |= {part: [part] for part in (*typed, *parts)}
            self._parts[node] = [*typed, *parts, *node.get("allOf", ())]
        return self._parts[node]

    def _all_parts(self, written: list[Node], read: list[Node]) -> list[Finding]:
        """Checks that each part of the reader has its own matching part in the writer."""
        findings: list[Finding] = []
        for other in read:
            alike = sorted(written, key=other.keys().isdisjoint)
            findings += closest(self.compare(part, other) for part in alike)
        if findings or self._have_partners(read, written, lambda other, part: self._fits(part, other)):
            return findings
        return [self._say.stricter("a further condition")]

    def _fits(self, writer: Node, reader: Node) -> bool:
        return not self.compare(writer, reader)

    def _parts_to_union(self, writer: Node, reader: Node) -> list[Finding]:
        """Compares a writer of several parts with a union.

        One alternative that takes the whole writer is not enough: each part needs an alternative for itself.
        """
        written = self._split(writer)
        read = _branches(reader)
        if "anyOf" in reader and self._have_partners(written, read, self._fits):
            return []
        attempts = [(part, reader) for part in written] + [(writer, branch) for branch in read]
        if findings := closest(self.compare(*attempt) for attempt in attempts):
            return findings
        if self._draft >= Draft.V2019 and "anyOf" in reader and any(self._split(branch)[1:] for branch in read):
            return []
        return [self._say.by_rule(f"has alternatives only in {self._say.reader}")]

    def _unions(self, writer: Node, reader: Node) -> list[Finding]:
        """Checks that each alternative of the writer has its own matching alternative in the reader."""
        written = _branches(writer) or [writer]
        read = _branches(reader) or [reader]
        lost = (finding for branch in written for finding in self._to_closest(branch, read))
        findings = list(islice(lost, FINDINGS_MAX))
        if findings or len(written) == 1:
            return findings
        if "anyOf" in writer and "oneOf" in reader:
            return [self._say.overlapping()]
        if self._have_partners(written, read, self._fits):
            return []
        problem = f"has alternatives in {self._say.writer} that are merged into one in {self._say.reader}"
        return [Finding(problem, "Keep each alternative.")]

    def _to_closest(self, writer: Node, union: list[Node]) -> list[Finding]:
        positions = self._alternatives.equal_first(union, [writer])
        return closest(self.compare(writer, union[position]) for position in positions)

    def _have_partners(self, seekers: list[Node], others: list[Node], fits: Callable[[Node, Node], bool]) -> bool:
        """Returns True if each seeker can be paired with one of the others that it fits, and none is taken twice."""
        partners: dict[int, Node] = {}

        def place(seeker: Node, tried: set[int]) -> bool:
            for index in self._alternatives.equal_first(others, [seeker]):
                if index not in tried and fits(seeker, others[index]):
                    tried.add(index)
                    if index not in partners or place(partners[index], tried):
                        partners[index] = seeker
                        return True
            return False

        return all(place(seeker, set()) for seeker in seekers)

    def _single(self, writer: Node, reader: Node) -> Iterator[Finding]:
        if "not" in reader:
            if "not" not in writer or self.compare(reader["not"], writer["not"]):
                yield self._say.stricter("`not`")
        elif "if" in reader:
            if "if" not in writer:
                yield self._say.stricter("`if`")
        elif (allowed := listed_values(reader)) is not None:
            if (values := listed_values(writer)) is None:
                yield self._say.stricter(*next(iter(reader.items())))
            keys = set(map(value_key, allowed))
            lost = [value for value in values or () if value_key(value) not in keys]
            yield from (self._say.value_not_allowed(value, allowed) for value in lost)
            if values is not None and not lost and ("const" in writer) != ("const" in reader):
                yield self._say.by_rule("changes between const and enum")
        elif "type" not in writer:
            yield self._say.stricter("the type", reader["type"][0])
        elif writer["type"] != reader["type"] and (*writer["type"], *reader["type"]) != ("integer", "number"):
            yield self._say.not_allowed(f"of type {writer['type'][0]}")
        else:
            yield from self._limits(writer, reader)
            yield from self._arrays(writer, reader)
            yield from self._properties(writer, reader)
            yield from self._requirements(writer, reader)

    def _limits(self, writer: Node, reader: Node) -> Iterator[Finding]:
        for keyword, rule in reader.items():
            if keyword in BOUNDS or any(keyword in pair for pair in SIZES.values()):
                is_kept = keeps_limit(writer, keyword, rule)
            elif keyword == "multipleOf":
                is_kept = keyword in writer and not Fraction(str(writer[keyword])) % Fraction(str(rule))
            else:
                is_kept = keyword not in ("pattern", "uniqueItems") or not rule or writer.get(keyword) == rule
            if not is_kept:
                yield self._say.stricter(keyword, rule)
            elif rule == 0 and keyword.startswith("min") and keyword not in writer:
                yield self._say.by_rule(f"has {keyword} 0 only in {self._say.reader}")

    def _arrays(self, writer: Node, reader: Node) -> list[Finding]:
        """Compares two arrays. The `items` of an array do not stand for those of a tuple, nor the other way round."""
        findings = list(self._items(writer, reader))
        if findings or ("prefixItems" in writer) == ("prefixItems" in reader):
            return findings
        if any(self._items(ANYTHING, reader)):
            return [self._say.by_rule("changes between an array and a tuple")]
        return []

    def _items(self, writer: Node, reader: Node) -> Iterator[Finding]:
        written = writer.get("prefixItems", [])
        read = reader.get("prefixItems", [])
        rest = writer.get("items", ANYTHING), reader.get("items", ANYTHING)
        for index in range(max(len(written), len(read))):
            written_item = written[index] if index < len(written) else rest[0]
            yield from under(f"[{index}]", self.compare(written_item, read[index] if index < len(read) else rest[1]))
        yield from under("[]", self.compare(*rest))

    def _properties(self, writer: Node, reader: Node) -> Iterator[Finding]:
        written = writer.get("properties", {})
        read = reader.get("properties", {})
        for name in written | read:
            if self._is_lenient and not (name in written and name in read):
                continue
            written_property = _property(writer, name)
            other = _property(reader, name)
            findings = under(f".{name}", self.compare(written_property, other))
            if findings and name not in written and written_property is ANYTHING:
                findings = [self._say.only_in_reader(name, lenient=False)]
            elif findings and name not in read and other is NOTHING:
                findings = [self._say.only_in_writer(name, lenient=False)]
            yield from findings
        written_property, other = (node.get("additionalProperties", ANYTHING) for node in (writer, reader))
        if not self._is_lenient or not {written_property, other} & {ANYTHING, NOTHING}:
            findings = under(".*", self.compare(written_property, other))
            yield from [self._say.closed()] if findings and other is NOTHING else findings

    def _requirements(self, writer: Node, reader: Node) -> Iterator[Finding]:
        for name in reader.get("required", ()):
            is_declared = name in reader.get("properties", ())
            is_new = name not in writer.get("properties", ())
            if is_new and _property(writer, name) is _property(reader, name) is ANYTHING:
                continue
            if is_declared and name not in writer.get("required", ()) and name not in reader.defaults:
                yield self._say.required(name, has_default=False)
        for name, needed in reader.get("dependentRequired", {}).items():
            if not set(needed) <= set(writer.get("dependentRequired", {}).get(name, ())):
                yield self._say.stricter("the dependency", {name: needed})
        for name, inner in reader.get("dependentSchemas", {}).items():
            if self.compare(writer.get("dependentSchemas", {}).get(name, ANYTHING), inner):
                yield self._say.stricter("a dependency of", name)


def _of_type(node: Node, name: str) -> Node:
    keywords = _KEYWORDS.get("number" if name == "integer" else name, ())
    typed = Node({keyword: node[keyword] for keyword in keywords if keyword in node}, type=[name])
    typed.defaults = node.defaults
    return typed


def _branches(part: Node) -> list[Node]:
    return part.get("anyOf") or part.get("oneOf") or []


def _property(node: Node, name: str) -> Node:
    """Returns the schema that describes a property best."""
    by_pattern = (
        subschema for pattern, subschema in node.get("patternProperties", {}).items() if matches(pattern, name)
    )
    undeclared = next(by_pattern, node.get("additionalProperties", ANYTHING))
    declared: Node = node.get("properties", {}).get(name, undeclared)
    return declared
