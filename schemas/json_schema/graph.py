"""A schema of any draft as a graph with the keywords of 2020-12, without annotations and without `$ref`.

References are looked up among the given documents alone: nothing is fetched, and no file is read.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from typing import Any, Final, override
from urllib.parse import urljoin

from referencing import Registry, Specification
from referencing import jsonschema as dialects
from referencing.exceptions import Unresolvable

from ..schema import InvalidSchemaError
from .document import Document, Draft, check_against_draft, declared_draft
from .patterns import check_pattern

NO_FRACTION: Final = "integer of draft 4"
"""A keyword of our own: in draft 4, 1.0 is not an integer."""
DYNAMIC: Final = "dynamic reference"
"""A keyword of our own, beside a `$dynamicRef` or `$recursiveRef` whose target depends on the path that leads to it.

It was followed like a `$ref`. Only imported and older schemas have one, because `dynamic_flaw` refuses new ones.
"""
_RECURSIVE_ANCHOR: Final = ""
"""The name under which `$recursiveAnchor` counts as a dynamic anchor."""
COMBINATIONS: Final = ("allOf", "anyOf", "oneOf")

_SPECIFICATIONS: Final[dict[Draft, Specification[Any]]] = {
    Draft.V4: dialects.DRAFT4,
    Draft.V6: dialects.DRAFT6,
    Draft.V7: dialects.DRAFT7,
    Draft.V2019: dialects.DRAFT201909,
    Draft.V2020: dialects.DRAFT202012,
}
_PLAIN: Final = (
    *("type", "enum", "format", "pattern", "required", "uniqueItems", "multipleOf"),
    *("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"),
    *("minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties"),
)
_ONE: Final = (
    *("not", "if", "then", "else", "items", "contains", "unevaluatedItems"),
    *("additionalProperties", "propertyNames", "unevaluatedProperties"),
)
_BY_NAME: Final = ("properties", "patternProperties", "dependentSchemas")
_SINCE: Final = {
    **dict.fromkeys((*_PLAIN, *COMBINATIONS, "not", "items", "$ref"), Draft.V4),
    **dict.fromkeys(("properties", "patternProperties", "additionalProperties"), Draft.V4),
    **dict.fromkeys(("const", "contains", "propertyNames"), Draft.V6),
    **dict.fromkeys(("if", "then", "else"), Draft.V7),
    **dict.fromkeys(("dependentRequired", "dependentSchemas", "minContains", "maxContains"), Draft.V2019),
    **dict.fromkeys(("unevaluatedItems", "unevaluatedProperties", "$recursiveRef"), Draft.V2019),
    **dict.fromkeys(("prefixItems", "$dynamicRef"), Draft.V2020),
}


class Node(dict[str, Any]):
    """A schema whose subschemas are nodes. Nodes form cycles, so each is equal only to itself."""

    defaults: frozenset[str] = frozenset()
    """The properties that have a default."""

    @override
    def __hash__(self) -> int:  # type: ignore[override]
        return id(self)

    @override
    def __eq__(self, other: object) -> bool:
        return self is other

    @override
    def __repr__(self) -> str:
        return f"Node({', '.join(self)})"

    def in_place(self) -> Iterator[Node]:
        """Yields the subschemas that apply to the same value as this one."""
        yield from (subschema for keyword in COMBINATIONS for subschema in self.get(keyword, ()))
        yield from (self[keyword] for keyword in ("not", "if", "then", "else") if keyword in self)
        yield from self.get("dependentSchemas", {}).values()


ANYTHING: Final = Node()
NOTHING: Final = Node({"not": ANYTHING})


def load(document: Document, draft: Draft) -> Node:
    """Builds the graph of a document, and returns its root. `draft` is for documents without `$schema`.

    :raises InvalidSchemaError: a reference or a pattern is wrong
    """
    return _loaded(document, draft).root


def dynamic_flaw(document: Document, draft: Draft) -> str:
    """Checks a document as `load` does. Returns why one of its dynamic references cannot be followed, or ""."""
    if reference := _loaded(document, draft).ambiguous:
        return (
            f"The target of {reference} depends on the path that leads to it, which Klamm cannot follow. "
            "Use $ref, or declare that anchor in the schema's own document, outside any nested $id."
        )
    return ""


def _loaded(document: Document, draft: Draft) -> _Loader:
    try:
        return _Loader(document, draft)
    except CycleError:
        raise InvalidSchemaError("a $ref leads back to itself without passing a property or an item") from None
    except RecursionError:
        raise InvalidSchemaError("too many $ref follow each other") from None


class _Loader:
    def __init__(self, document: Document, draft: Draft) -> None:
        self._nodes: dict[int, Node] = {}
        self._drafts: dict[int, Draft] = {}  # of each object in the documents
        self._pending: list[tuple[Node, dict[str, Any], Any]] = []
        self._checked: set[int] = set()
        self._by_name: dict[str, Any] = {}
        self._anchor_counts: Counter[str | None] = Counter()  # of dynamic anchors, in all documents
        self._anchors_by_resource: dict[int, dict[str, Any]] = {}
        self.ambiguous = ""
        resolver = self._resolver(document, draft)
        self._outermost = (document.contents, resolver)
        self.root = self._node(document.contents, resolver)
        while self._pending:
            self._fill(*self._pending.pop())
        TopologicalSorter({node: list(node.in_place()) for node in self._nodes.values()}).prepare()

    def _resolver(self, document: Document, draft: Draft) -> Any:
        root = self._resource(document.contents, draft)
        resources = {name: self._resource(contents, draft) for name, contents in document.imports.items()}
        try:
            base = root.id() or ""
            named = {urljoin(base, name): resource for name, resource in resources.items()} | resources | {base: root}
            registry: Registry[Any] = Registry()
            registry = registry.with_resources(named.items())
            self._by_name = dict.fromkeys(filter(None, resources), registry.resolver())
            return registry.resolver(base)
        except ValueError as error:
            raise InvalidSchemaError(f"an $id or the name of a reference is not a URI: {error}") from None

    def _resource(self, contents: Any, draft: Draft) -> Any:
        draft = declared_draft(contents) or draft
        left = [contents]
        while left:
            if isinstance(subschema := left.pop(), dict):
                self._drafts[id(subschema)] = draft
                self._anchor_counts[_dynamic_anchor(subschema)] += 1
            left.extend(
                subschema.values() if isinstance(subschema, dict) else subschema if isinstance(subschema, list) else ()
            )
        resource = _SPECIFICATIONS[draft].create_resource(contents)
        self._checked.add(id(contents))
        return resource

    def _node(self, contents: Any, resolver: Any, following: tuple[int, ...] = ()) -> Node:
        if isinstance(contents, bool):
            return ANYTHING if contents else NOTHING
        if id(contents) in following:
            raise CycleError
        if id(contents) not in self._nodes:
            keywords = _keywords(contents, self._drafts[id(contents)])
            if keywords.keys() == {"$ref"}:
                node = self._follow(keywords["$ref"], resolver, (*following, id(contents)))
            elif keywords:
                self._pending.append((node := Node(), keywords, resolver))
            else:
                node = ANYTHING
            self._nodes[id(contents)] = node
        return self._nodes[id(contents)]

    def _follow(self, reference: str, resolver: Any, following: tuple[int, ...] = ()) -> Node:
        try:
            # The name of a reference is the `$ref` as it is written, whatever `$id` is around it.
            uri, _, fragment = reference.partition("#")
            start = self._by_name.get(uri, resolver)
            if fragment and self._anchor_counts[fragment]:  # the library would take even a `$ref` for dynamic
                resource = start.lookup(f"{uri}#")
                if anchored := self._anchors(resource.contents).get(fragment):
                    return self._node(anchored, resource.resolver, following)
            target = start.lookup(reference)
        except Unresolvable, ValueError, TypeError, AttributeError, LookupError:  # the others: a pointer into a value
            if "#/$defs/" in str(reference):  # Confluent's registry finds it under the older keyword, too
                with suppress(InvalidSchemaError):
                    return self._follow(reference.replace("#/$defs/", "#/definitions/"), resolver, following)
            raise InvalidSchemaError(
                f"the $ref {str(reference)[:200]!r} is neither a part of the schema nor the name of one of its "
                "references. Nothing is fetched: register that schema, and name it in `references`"
            ) from None
        if not isinstance(target.contents, bool) and id(target.contents) not in self._checked:
            # It may be in a place that the meta-schema does not look at, such as $defs in draft 7.
            check_against_draft(target.contents, self._drafts.get(id(target.contents), Draft.V7), reference[:200])
            self._checked.add(id(target.contents))
        return self._node(target.contents, target.resolver, following)

    def _follow_dynamic(self, node: Node, keyword: str, reference: str, resolver: Any) -> Node:
        """Follows a reference to the outermost schema with its anchor, if that is the same on every path."""
        static = self._follow(reference, resolver)
        uri, _, name = reference.partition("#")
        if bool(name) != (keyword == "$dynamicRef") or self._anchor_counts[name] < 2:
            return static
        if name not in self._anchors(self._by_name.get(uri, resolver).lookup(f"{uri}#").contents):
            return static  # a reference is dynamic only if its first target has the anchor
        root, root_resolver = self._outermost
        if anchored := self._anchors(root).get(name):
            return self._node(anchored, root_resolver)
        node[DYNAMIC] = True
        self.ambiguous = f"the {keyword} {reference[:200]!r}"
        return static

    def _anchors(self, resource: Any) -> dict[str, Any]:
        """Returns the schemas with a dynamic anchor, by its name. Those inside a nested `$id` belong to that."""
        if isinstance(resource, dict) and id(resource) not in self._anchors_by_resource:
            specification = _SPECIFICATIONS[self._drafts[id(resource)]]
            anchors = self._anchors_by_resource[id(resource)] = {}
            left = [resource]
            while left:
                name = _dynamic_anchor(subschema := left.pop())
                if name or (name is not None and subschema is resource):
                    anchors[name] = subschema
                inner = specification.subresources_of(subschema)
                left.extend(child for child in inner if isinstance(child, dict) and not specification.id_of(child))
        return self._anchors_by_resource.get(id(resource), {})

    def _inner(self, contents: Any, resolver: Any) -> Node:
        if isinstance(contents, dict):
            resource = _SPECIFICATIONS[self._drafts[id(contents)]].create_resource(contents)
            try:
                resolver = resolver.in_subresource(resource)
            except ValueError as error:
                raise InvalidSchemaError(f"an $id is not a URI: {error}") from None
        return self._node(contents, resolver)

    def _fill(self, node: Node, keywords: dict[str, Any], resolver: Any) -> None:
        for keyword, value in keywords.items():
            if keyword in _ONE:
                node[keyword] = self._inner(value, resolver)
            elif keyword in (*COMBINATIONS, "prefixItems"):
                node[keyword] = [self._inner(subschema, resolver) for subschema in value]
            elif keyword in _BY_NAME:
                node[keyword] = {name: self._inner(subschema, resolver) for name, subschema in value.items()}
            else:
                node[keyword] = value
        for keyword in [keyword for keyword in node if keyword.startswith("$")]:
            reference = node.pop(keyword)
            if keyword == "$ref":
                target = self._follow(reference, resolver)
            else:
                target = self._follow_dynamic(node, keyword, reference, resolver)
            node.setdefault("allOf", []).append(target)
        for pattern in (node.get("pattern", ""), *node.get("patternProperties", ())):
            check_pattern(pattern)
        node.defaults = frozenset(
            name for name, subschema in keywords.get("properties", {}).items() if self._has_default(subschema)
        )

    def _has_default(self, contents: Any) -> bool:
        """Returns True if a subschema has a default.

        From draft 2019-09 on, Confluent's registry takes null for none.
        """
        if not isinstance(contents, dict) or "default" not in contents:
            return False
        return contents["default"] is not None or self._drafts[id(contents)] <= Draft.V7


def _dynamic_anchor(contents: dict[str, Any]) -> str | None:
    if isinstance(name := contents.get("$dynamicAnchor"), str):
        return name
    return _RECURSIVE_ANCHOR if contents.get("$recursiveAnchor") is True else None


def _keywords(contents: dict[str, Any], draft: Draft) -> dict[str, Any]:
    """Returns the keywords that count in this draft, as 2020-12 writes them."""
    if "$ref" in contents and draft <= Draft.V7:
        return {"$ref": contents["$ref"]}
    keywords = {keyword: value for keyword, value in contents.items() if keyword in _SINCE and _SINCE[keyword] <= draft}
    for keyword in (*COMBINATIONS, "type", "multipleOf"):  # flaws that `check_against_draft` lets pass
        if not keywords.get(keyword):
            keywords.pop(keyword, None)
    if isinstance(keywords.get("type"), str):
        keywords["type"] = [keywords["type"]]
    if isinstance(keywords.get("items"), list):
        keywords["prefixItems"] = keywords.pop("items")
        keywords |= {"items": contents["additionalItems"]} if "additionalItems" in contents else {}
    for name, needed in contents.get("dependencies", {}).items() if draft <= Draft.V7 else ():
        keywords.setdefault("dependentRequired" if isinstance(needed, list) else "dependentSchemas", {})[name] = needed
    if draft is Draft.V4:
        for exclusive, bound in (("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")):
            if keywords.pop(exclusive, False) and bound in keywords:
                keywords[exclusive] = keywords.pop(bound)
        if "integer" in keywords.get("type", ()) and "number" not in keywords["type"]:
            keywords[NO_FRACTION] = True
    return keywords
