"""Reads and changes kio's messages of any API without knowing it, so that every API can be recorded and refused. Pure.

Kafka's messages are trees: a request lists groups, topics or other resources, a topic lists partitions, and the
response lists the same with an error for each. The fields that carry this have a few names, all listed here.
"""

import dataclasses
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import Any, Final, NamedTuple, get_args, get_origin

from ...proto.errors import ErrorCode
from ..groups.share.topic_aliases import resolve_alias
from ..kafka.decoder import without_none

type TopicNames = Mapping[Any, str]
"""By topic id."""
type Selects = Callable[[str | None, int | None], bool]
"""Takes a topic and a partition."""

_REQUEST_LISTS: Final = frozenset({
    "topics", "topic_names", "v3_and_below_topics", "topic_partitions", "partitions", "partition_indexes", "groups",
    "groups_names", "group_ids", "coordinator_keys", "members", "transactions", "transactional_ids", "markers",
    "resources", "creations", "filters", "entries", "users", "deletions", "upsertions", "dirs",
})  # fmt: skip
_TOPIC_FIELDS: Final = ("name", "topic", "topic_name")
_PARTITION_FIELDS: Final = ("partition_index", "partition", "partition_id")
_ERROR_FIELDS: Final = ("error_code", "partition_error_code")
_KEY_FIELDS: Final = (*_PARTITION_FIELDS, "group_id", "key", "transactional_id", "name")
"""Where a response repeats what a request lists as a plain number or string."""
_KEPT_FIELDS: Final = frozenset({
    *_KEY_FIELDS, *_TOPIC_FIELDS, "topic_id", "user", "member_id", "group_instance_id", "resource_type",
    "resource_name", "log_dir", "replica_nodes", "isr_nodes",
})  # fmt: skip
"""What says which part of the request an error is about."""
_TOPIC_RESOURCE: Final = 2
_BLANK: Final[Mapping[str, Any]] = {
    "bool": False,
    "int8": 0,
    "uint16": 0,
    "string": "",
    "bytes": b"",
    "records": b"",
    "error_code": ErrorCode.NONE,
    "timedelta_i32": timedelta(0),
    "timedelta_i64": timedelta(0),
    "datetime_i64": datetime.fromtimestamp(0, UTC),
}


class Part(NamedTuple):
    """A node of a message's tree."""

    topic: str | None
    partition: int | None
    entity: Any  # a number or a string where a request lists no more than that
    is_leaf: bool

    @property
    def error(self) -> str | None:
        """The name of this node's own error."""
        field = _shape(self.entity.__class__).error
        number = 0 if field is None else getattr(self.entity, field)
        return ErrorCode.of(number).name if number else None


class _Shape(NamedTuple):
    topic: str | None = None  # the names of fields
    partition: str | None = None
    error: str | None = None
    lists: tuple[str, ...] = ()
    element: Any = None  # the class of the elements in a response's list


def walk(entity: Any, names: TopicNames, topic: str | None = None) -> Iterator[Part]:
    """Returns all nodes of a request or response, each before those below it."""
    topic, partition = _place(entity, names, topic)
    children = _children(entity)
    yield Part(topic, partition, entity, not children)
    for child in children:
        yield from walk(child, names, topic)


def only(request: Any, names: TopicNames, selects: Selects, topic: str | None = None) -> Any:
    """Returns the request with the selected leaves alone, or None if there are none."""
    topic, partition = _place(request, names, topic)
    if not _children(request):
        return request if selects(topic, partition) else None
    lists = {
        field: tuple(
            kept for child in _elements(request, field) if (kept := only(child, names, selects, topic)) is not None
        )
        for field in _shape(request.__class__).lists
    }
    return dataclasses.replace(request, **lists) if any(lists.values()) else None


def sent_value(entity: Any, field: str) -> Any:
    """Returns a field of a request's node, or None if its version lacks the field and has only inherited a default."""
    return getattr(entity, field) if field in getattr(entity, "__dataclass_fields__", ()) else None


def has_parts(kind: Any) -> bool:
    """Returns True if a response of this class lists parts that have errors of their own."""
    return bool(_shape(kind).lists)


def empty_response(kind: Any, request: Any) -> Any:
    """Returns a response of class `kind` that lists what the request lists, without results or errors."""
    shape = _shape(kind)
    values = _kept(kind, request)
    if shape.lists:
        parts = _children(request)
        if hasattr(request, "dirs"):  # the response of AlterReplicaLogDirs lists topics without their directories
            parts = [topic for directory in parts for topic in _children(directory)]
        values[shape.lists[0]] = tuple(empty_response(shape.element, part) for part in parts)
    return _made(kind, values)


def with_error(
    response: Any, names: TopicNames, error: ErrorCode, fails: Callable[[Part], bool], topic: str | None = None
) -> Any:
    """Puts the error in place of the results of the topmost nodes that can have one and for which `fails` is true."""
    kind = response.__class__
    shape = _shape(kind)
    children = _children(response)
    topic, partition = _place(response, names, topic)
    if shape.error is not None and fails(Part(topic, partition, response, not children)):
        return _made(kind, {**_kept(kind, response), shape.error: error, "error_message": error.message})
    if not children:
        return response
    changed = tuple(with_error(child, names, error, fails, topic) for child in children)
    return dataclasses.replace(response, **{shape.lists[0]: changed})


def merged(response: Any, other: Any, names: TopicNames) -> Any:
    """Returns one response with the leaves of both, in which each topic is listed once."""
    children = list(_children(response))
    places = {_place(child, names, None): at for at, child in enumerate(children) if _children(child)}
    for child in _children(other):
        at = places.get(_place(child, names, None))
        if at is None:
            children.append(child)
        else:
            children[at] = merged(children[at], child, names)
    return dataclasses.replace(response, **{_shape(response.__class__).lists[0]: tuple(children)})


def _children(entity: Any) -> list[Any]:
    return [child for field in _shape(entity.__class__).lists for child in _elements(entity, field)]


def _elements(entity: Any, field: str) -> Iterable[Any]:
    elements = getattr(entity, field) or ()
    return map(_TopicName, elements) if field == "topic_names" else elements


def topic_name(topic_id: Any, names: TopicNames) -> str:
    """Returns the name of the topic with this id or alias; "" if there is none."""
    return "" if topic_id is None else names.get(resolve_alias(topic_id, names), "")


def _place(entity: Any, names: TopicNames, topic: str | None) -> tuple[str | None, int | None]:
    """Returns the topic and the partition that a node is about, if the node above it is about `topic`."""
    if isinstance(entity, int):
        return topic, entity
    if isinstance(entity, _TopicName):
        return str(entity), None
    shape = _shape(entity.__class__)
    if shape.topic == "resource_name":
        return (entity.resource_name if entity.resource_type == _TOPIC_RESOURCE else None), None
    if shape.topic is not None:
        name = None if shape.topic == "topic_id" else getattr(entity, shape.topic)
        topic = name or topic_name(getattr(entity, "topic_id", None), names)
    return topic, None if shape.partition is None else getattr(entity, shape.partition)


class _TopicName(str):
    """Marks the strings in a list of topics, so that they can be told from those in a list of groups."""

    __slots__ = ()


@cache
def _shape(kind: Any) -> _Shape:
    if not dataclasses.is_dataclass(kind):
        return _Shape()
    types = {field.name: without_none(field.type)[0] for field in dataclasses.fields(kind)}
    arrays = {
        name: without_none(get_args(annotation)[0])[0]
        for name, annotation in types.items()
        if get_origin(annotation) is tuple
    }
    named = (name for name in _TOPIC_FIELDS if getattr(types.get(name), "__name__", "") == "TopicName")
    topic = next(named, None) or _first(("topic_id", "resource_name"), types)
    partition = _first(_PARTITION_FIELDS, types)
    error = _first(_ERROR_FIELDS, types)
    if kind.__module__.endswith(".request"):
        return _Shape(topic, partition, None, tuple(name for name in arrays if name in _REQUEST_LISTS))
    for name, element in arrays.items():
        if _shape(element).error is not None or _shape(element).lists:
            return _Shape(topic, partition, error, (name,), element)
    return _Shape(topic, partition, error)


def _first(wanted: tuple[str, ...], fields: Mapping[str, Any]) -> str | None:
    return next((name for name in wanted if name in fields), None)


def _kept(kind: Any, source: Any) -> dict[str, Any]:
    """Returns the fields that say what a node of a response is about, from a node of the request or response."""
    fields = kind.__dataclass_fields__
    if isinstance(source, int | str):
        return {_first(_KEY_FIELDS, fields) or "": source}
    values = {name: getattr(source, name) for name in _KEPT_FIELDS if name in fields and hasattr(source, name)}
    if "user" in fields and hasattr(source, "name"):
        values["user"] = source.name
    if "topic_name" in fields and hasattr(source, "name"):
        values["topic_name"] = source.name
    if "producer_id" in fields and _shape(kind).lists:  # of a marker
        values["producer_id"] = source.producer_id
    if "entity" in fields:  # of a quota: kio has one class for requests and another for responses
        part = get_args(fields["entity"].type)[0]
        values["entity"] = tuple(part(**dataclasses.asdict(component)) for component in source.entity)
    return values


def _made(kind: Any, values: Mapping[str, Any]) -> Any:
    return kind(**{field.name: values.get(field.name, _blank(field)) for field in dataclasses.fields(kind)})


def _blank(field: dataclasses.Field[Any]) -> Any:
    """Returns what Kafka sends in a field beside an error."""
    kind, is_nullable = without_none(field.type)
    if field.default is not dataclasses.MISSING:
        return field.default
    if get_origin(kind) is tuple:
        return ()
    if is_nullable and field.name != "metadata":  # that of an offset: some clients cannot read null
        return None
    return _made(kind, {}) if dataclasses.is_dataclass(kind) else _BLANK.get(field.metadata["kafka_type"], -1)
