"""Reads and changes the messages of the gRPC service Broker, so that its calls can be recorded and refused.

A call has the name of the Kafka request that does the same. Most messages have one flat list of entries: partitions,
topics, groups or other resources. A response lists the same as its request, with an error for each.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import reduce
from typing import Any, Final, NamedTuple

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message_factory import GetMessageClass

from ...faults.api_errors import API_ERRORS
from ...faults.seen_request import SeenPartition, SeenRequest
from ...proto import broker_pb2
from ...proto.errors import ErrorCode
from ...proto.identifiers import NONE_ID
from .seen_parts import error_name, first_error, with_fetched

type Selects = Callable[[str | None, int | None], bool]
"""Takes a topic and a partition."""

_RENAMED: Final = {
    "AbortTransaction": "WriteTxnMarkers",
    "AddController": "AddRaftVoter",
    "CommitTransactionOffsets": "TxnOffsetCommit",
    "EndTransaction": "EndTxn",
    "GetMetadata": "Metadata",
    "Login": "SaslAuthenticate",
    "RemoveController": "RemoveRaftVoter",
}
_ENTRIES: Final = {
    "AlterPartitionReassignments": ("command.partitions", "result.partitions"),
    "AlterShareGroupOffsets": ("partitions", "partitions"),
    "CommitTransactionOffsets": ("offsets.offsets", "partitions"),
    "CreatePartitions": ("command.topics", "result.topics"),
    "CreateTopics": ("command.topics", "result.topics"),
    "DeleteGroups": ("group_ids", "groups"),
    "DeleteRecords": ("partitions", "partitions"),
    "DeleteTopics": ("command.topics", "result.topics"),
    "DescribeConfigs": ("resources", "resources"),
    "DescribeGroups": ("group_ids", "groups"),
    "DescribeProducers": ("partitions", "partitions"),
    "DescribeShareGroupOffsets": ("partitions", "partitions"),
    "DescribeTransactions": ("transactional_ids", "transactions"),
    "ElectLeaders": ("command.partitions", "result.partitions"),
    "Fetch": ("partitions", "partitions"),
    "FindCoordinator": ("group_ids", "coordinators"),
    "GetMetadata": ("topics", "topics"),
    "IncrementalAlterConfigs": ("command.resources", "result.resources"),
    "ListOffsets": ("partitions", "partitions"),
    "OffsetCommit": ("offsets", "partitions"),
    "OffsetDelete": ("partitions", "partitions"),
    "OffsetFetch": ("partitions", "partitions"),
}
"""Where the entries are, in the request and in the response."""
_KEY_FIELDS: Final = frozenset(
    {"topic", "partition", "name", "topic_id", "group_id", "transactional_id", "member_id"}
    | {"resource_type", "resource_name"}
)
"""They say what an error is about."""
_NUMBERS: Final = (FieldDescriptor.CPPTYPE_INT32, FieldDescriptor.CPPTYPE_INT64)
_TOPIC_RESOURCE: Final = 2


class GrpcApi(NamedTuple):
    """A call with one request and one response."""

    name: str  # Kafka's
    response_class: Any
    request_entries: str = ""  # the names of fields, with dots between them
    response_entries: str = ""

    def asked(self, request: Any) -> Any:
        """Returns the entries of a request. Changing them changes the request."""
        return _at(request, self.request_entries)

    def answered(self, response: Any) -> Any:
        """Returns the entries of a response."""
        return _at(response, self.response_entries)

    def place(self, entry: Any) -> tuple[str | None, int | None]:
        """Returns the topic and the partition that an entry is about."""
        if isinstance(entry, str):
            return (entry if self.name == "Metadata" else None), None
        if hasattr(entry, "resource_name"):
            return (entry.resource_name if entry.resource_type == _TOPIC_RESOURCE else None), None
        return getattr(entry, "topic", getattr(entry, "name", None)), getattr(entry, "partition", None)


APIS: Final = {
    method.name: GrpcApi(name, GetMessageClass(method.output_type), *_ENTRIES.get(method.name, ()))
    for method in broker_pb2.DESCRIPTOR.services_by_name["Broker"].methods
    if (name := _RENAMED.get(method.name, method.name)) in API_ERRORS and name != "Produce"
}
"""By the name of the method. Produce has a call of its own, and what Kafka lacks is neither recorded nor hit."""


def _at(message: Any, path: str) -> Any:
    return reduce(getattr, path.split("."), message) if path else ()


# --- what is recorded --------------------------------------------------------------------------------------------


def request_fields(api: GrpcApi, request: Any) -> dict[str, Any]:
    """Returns what the request says, as arguments of `SeenRequest`. Of several groups or ids, it has the first."""
    member = request.offsets if api.name == "TxnOffsetCommit" else request
    group = getattr(member, "group_id", None) or _first(request, "group_ids")
    transactional_id = getattr(request, "transactional_id", None) or _first(request, "transactional_ids")
    if getattr(request, "coordinator_type", None) == broker_pb2.TRANSACTION:
        group, transactional_id = None, group
    return {
        "group": group,
        "member_id": getattr(_first(request, "members") or member, "member_id", None) or None,
        "group_instance_id": getattr(member, "group_instance_id", None) or None,
        "transactional_id": transactional_id,
        "isolation_level": getattr(request, "isolation_level", None),
        "committed": getattr(request, "commits", None),
        "partitions": _partitions(api, api.asked(request)),
    }


def described(api: GrpcApi, request: SeenRequest, response: Any) -> SeenRequest:
    """Returns the request with the errors and offsets of its response."""
    entries = api.answered(response)
    results = {api.place(entry): entry for entry in entries}
    # Without partitions, OffsetFetch asks for all offsets of the group.
    asked = request.partitions or (_partitions(api, entries) if api.name == "OffsetFetch" else ())
    partitions = tuple(
        _with_result(api, partition, results.get((partition.topic, partition.partition))) for partition in asked
    )
    number = getattr(response, "error_code", 0) or next((entry.error_code for entry in entries if entry.error_code), 0)
    return replace(
        request,
        partitions=partitions,
        error=error_name(number) or first_error(partitions),
        member_id=getattr(response, "member_id", None) or request.member_id,
    )


def _first(message: Any, field: str) -> Any:
    return next(iter(getattr(message, field, ())), None)


def _partitions(api: GrpcApi, entries: Sequence[Any]) -> tuple[SeenPartition, ...]:
    return tuple(
        SeenPartition(
            topic=topic,
            partition=partition,
            offset=getattr(entry, "fetch_offset", getattr(entry, "offset", None)),
            timestamp=getattr(entry, "timestamp", None),
        )
        for entry in entries
        for topic, partition in (api.place(entry),)
        if topic is not None
    )


def _with_result(api: GrpcApi, asked: SeenPartition, result: Any) -> SeenPartition:
    if result is None:
        return asked
    if api.name == "Fetch":
        return with_fetched(asked, result.error_code, result.records)
    asked = replace(asked, error=error_name(result.error_code))
    if api.name in ("OffsetFetch", "ListOffsets"):
        return replace(asked, offset=None if result.error_code or result.offset < 0 else result.offset)
    return asked


# --- errors ------------------------------------------------------------------------------------------------------


def without(api: GrpcApi, request: Any, selects: Selects) -> Any:
    """Returns a copy of the request without the selected entries."""
    rest = type(request)()
    rest.CopyFrom(request)
    del api.asked(rest)[:]
    api.asked(rest).extend(entry for entry in api.asked(request) if not selects(*api.place(entry)))
    return rest


def add_refused(api: GrpcApi, request: Any, response: Any, error: ErrorCode, selects: Selects) -> None:
    """Adds the entries that `without` has left out to the response, with the error, and in the request's order."""
    entries = api.answered(response)
    order: dict[object, int] = {}
    for index, entry in enumerate(api.asked(request)):
        order.setdefault(api.place(entry), index)
        if selects(*api.place(entry)):
            fail(entries.add(), error, about=entry)
    entries.sort(key=lambda entry: order.get(api.place(entry), len(order)))


def fail_entries(api: GrpcApi, response: Any, error: ErrorCode, selects: Selects) -> None:
    """Puts the error in place of the results of the selected entries."""
    for entry in api.answered(response):
        if selects(*api.place(entry)):
            fail(entry, error)


def fail(message: Any, error: ErrorCode, about: Any = None) -> None:
    """Leaves nothing in a response or an entry but the error, and what it is about. That is taken from `about`, which
    is an entry of the request, or else from the message itself."""
    fields = message.DESCRIPTOR.fields_by_name
    names = sorted(_KEY_FIELDS.intersection(fields))
    source = message if about is None else about
    if isinstance(source, str):
        keys = {names[0]: source}
    else:
        keys = {name: getattr(source, name) for name in names if hasattr(source, name)}
    message.Clear()
    blank = {
        name: NONE_ID
        for name, field in fields.items()
        if field.cpp_type in _NUMBERS and not field.has_presence and isinstance(getattr(message, name), int)
    }
    for name, value in (blank | keys | {"error_code": error, "error_message": error.message}).items():
        if name in fields:
            setattr(message, name, value)
