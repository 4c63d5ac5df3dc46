"""The versions of Kafka's messages that kio lacks, each described by how it differs from a version that kio has.

kio has the versions of Apache Kafka 4.4. Missing are the old ones that Kafka 4.0 has removed (KIP-896). Their classes
are made in kio's form, so the decoder and the encoder treat them alike.

The classes of requests are made here in every version, because they also inherit from the classes in `typed/`.
"""

import dataclasses
from collections.abc import Callable, Mapping
from types import ModuleType, NoneType
from typing import Any, Final, NamedTuple, get_args, get_origin

from .kio_import import import_kio


class _Field(NamedTuple):
    """A field that kio's version lacks."""

    name: str
    kafka_type: str
    default: Any  # () makes it an array
    after: str  # the field before it


class _Changes(NamedTuple):
    """How a request or a response differs. Names of fields are unique enough within a message."""

    removed: tuple[str, ...] = ()
    added: tuple[_Field, ...] = ()


class _Derived(NamedTuple):
    like: int  # the version of kio
    request: _Changes = _Changes()
    response: _Changes = _Changes()
    flexible: bool | None = None  # None: as in kio's version


def _without(*names: str) -> _Changes:
    return _Changes(removed=names)


DERIVED: Final[Mapping[tuple[str, int], _Derived]] = {
    ("list_offsets", 0): _Derived(
        1,
        _Changes(added=(_Field("max_num_offsets", "int32", 1, after="timestamp"),)),
        _Changes(("timestamp", "offset"), (_Field("old_style_offsets", "int64", (), after="error_code"),)),
    ),
    ("offset_commit", 0): _Derived(2, _without("generation_id_or_member_epoch", "member_id", "retention_time")),
    ("offset_commit", 1): _Derived(
        2, _Changes(("retention_time",), (_Field("commit_timestamp", "int64", -1, after="committed_offset"),))
    ),
    ("offset_fetch", 0): _Derived(1),
    ("create_topics", 0): _Derived(2, _without("validate_only"), _without("throttle_time", "error_message")),
    ("create_topics", 1): _Derived(2, response=_without("throttle_time")),
    ("delete_topics", 0): _Derived(1, response=_without("throttle_time")),
    ("offset_for_leader_epoch", 0): _Derived(
        2, _without("current_leader_epoch"), _without("throttle_time", "leader_epoch")
    ),
    ("offset_for_leader_epoch", 1): _Derived(2, _without("current_leader_epoch"), _without("throttle_time")),
    ("write_txn_markers", 0): _Derived(1, flexible=False),
    ("describe_acls", 0): _Derived(1, _without("pattern_type_filter"), _without("pattern_type")),
    ("create_acls", 0): _Derived(1, _without("resource_pattern_type")),
    ("delete_acls", 0): _Derived(1, _without("pattern_type_filter"), _without("pattern_type")),
    ("describe_configs", 0): _Derived(
        1,
        _without("include_synonyms"),
        _Changes(("config_source", "synonyms"), (_Field("is_default", "bool", False, after="read_only"),)),
    ),
    ("alter_replica_log_dirs", 0): _Derived(1),
    ("describe_log_dirs", 0): _Derived(1),
    ("create_delegation_token", 0): _Derived(1),
    ("renew_delegation_token", 0): _Derived(1),
    ("expire_delegation_token", 0): _Derived(1),
    ("describe_delegation_token", 0): _Derived(1),
}
"""By API and version."""

_NUMBERS: Final = {"int32": "i32", "int64": "i64"}


def derived_schema(
    name: str, version: int, side: str, class_name: str, base_of: Callable[[str], type] | None = None
) -> ModuleType:
    """Returns a module like kio's. A version that is not in `DERIVED` has the same fields as in kio.

    :param side: "request" or "response"
    :param class_name: that of the whole message; its parts keep their names
    :param base_of: returns the base class for the class with this name
    """
    derived = DERIVED.get((name, version), _Derived(version))
    source = import_kio(f"kio.schema.{name}.v{derived.like}.{side}")
    module = ModuleType(f"{__name__}.{name}.v{version}.{side}")
    parts: dict[type, type] = {}
    # kio defines each part before the class that holds it, and the whole message last.
    kinds = [kind for kind in vars(source).values() if getattr(kind, "__module__", None) == source.__name__]
    for kind in kinds:
        flexible = kind.__flexible__ if derived.flexible is None else derived.flexible
        derived_name = class_name if kind is kinds[-1] else kind.__name__
        derived_class = parts[kind] = dataclasses.make_dataclass(
            derived_name,
            _fields(kind, getattr(derived, side), parts),
            bases=() if base_of is None else (base_of(derived_name),),
            namespace={"__flexible__": flexible},
            frozen=True,
            slots=True,
            kw_only=True,
        )
        derived_class.__module__ = module.__name__
        setattr(module, derived_class.__name__, derived_class)
    return module


def _fields(kind: type, changes: _Changes, parts: Mapping[type, type]) -> list[tuple[str, Any, Any]]:
    derived_fields = []
    for field in dataclasses.fields(kind):
        if field.name not in changes.removed:
            copy = dataclasses.field(default=field.default, metadata=field.metadata)
            derived_fields.append((field.name, _with_parts(field.type, parts), copy))
        derived_fields += [_added(added) for added in changes.added if added.after == field.name]
    return derived_fields


def _with_parts(hint: Any, parts: Mapping[type, type]) -> Any:
    """Returns the type, with the new classes in place of kio's."""
    arguments = get_args(hint)
    if get_origin(hint) is tuple:
        return tuple[_with_parts(arguments[0], parts), ...]  # type: ignore[misc]
    if NoneType in arguments:
        return _with_parts(arguments[0], parts) | None
    return parts.get(hint, hint)


def _added(field: _Field) -> tuple[str, Any, Any]:
    primitives = import_kio("kio.static.primitive")
    hint: Any = bool if field.kafka_type == "bool" else getattr(primitives, _NUMBERS[field.kafka_type])
    if field.default == ():
        hint = tuple[hint, ...]
    return field.name, hint, dataclasses.field(default=field.default, metadata={"kafka_type": field.kafka_type})
