"""Declares a node's setting once, as a field of the dataclass that the code reads it from.

    @dataclass(frozen=True, slots=True)
    class CleanerConfig:
        backoff_ms: int = setting("log.cleaner.backoff.ms", 15_000, parse_int(minimum=1), "How long ...")

    values = ConfigDefinition(keys_of(CleanerConfig)).resolve(properties)
    build(CleanerConfig, values).backoff_ms

The field's default is the key's default, so `CleanerConfig()` equals the result of an empty file. The order of the
fields is the order in docs/reference/configuration.md and in error messages.
"""

from collections.abc import Callable, Iterator
from dataclasses import MISSING, Field, field, fields
from typing import Any, Final, cast, overload

from .node_config import REQUIRED, ConfigValues, NodeConfigKey, Required

# The names of the entries in a field's metadata.
_KEY: Final = "key"
_CONVERT: Final = "convert"
_SECTION: Final = "section"
_SOURCE: Final = "source"
_IS_ALIAS: Final = "is_alias"


@overload
def setting[T](
    name: str, default: T | Required, parse: Callable[[str], T], documentation: str, *, is_sensitive: bool = False
) -> T: ...
@overload
def setting[T, Converted](
    name: str, default: T, parse: Callable[[str], T], documentation: str, *, convert: Callable[[T], Converted]
) -> Converted: ...
def setting(
    name: str,
    default: Any,
    parse: Callable[[str], Any],
    documentation: str,
    *,
    is_sensitive: bool = False,
    convert: Callable[[Any], Any] = lambda value: value,
) -> Any:
    """Returns a field that the key `name` of the configuration file sets. The arguments are those of `NodeConfigKey`.

    `default` and the result of `parse` are in the file's terms, which the documentation and DescribeConfigs show. If
    the code needs another unit or type, `convert` turns them into the value of the field.
    """
    key = NodeConfigKey(name, parse, default, documentation, is_sensitive)
    factory: Any = MISSING if default is REQUIRED else lambda: convert(default)
    return field(default_factory=factory, repr=not is_sensitive, metadata={_KEY: key, _CONVERT: convert})


def section[T](config: type[T]) -> T:
    """Returns a field that holds another class of settings."""
    return field(default_factory=config, metadata={_SECTION: config, _SOURCE: config})


def derived_from(config: type, *, default_factory: Any = MISSING) -> Any:
    """Returns a field that the caller of `build` computes from the settings of `config`.

    It adds their keys to this class.
    """
    return field(default_factory=default_factory, metadata={_SOURCE: config})


def same_setting(config: type, field_name: str) -> Any:
    """Returns a field for a setting that another class declares. It adds no key."""
    original = _field(config, field_name)
    return field(default_factory=original.default_factory, metadata={**original.metadata, _IS_ALIAS: True})


def keys_of(config: type) -> tuple[NodeConfigKey[Any], ...]:
    """Returns the keys of a class and of the classes that its fields are made from, in the order of the fields."""
    return tuple(_keys(config))


def key_of(config: type, field_name: str) -> NodeConfigKey[Any]:
    """Returns the key of one field, for code that needs its name.

    :raises KeyError: the field is not a setting
    """
    key: NodeConfigKey[Any] = _field(config, field_name).metadata[_KEY]
    return key


def values_of(instance: Any) -> dict[str, Any]:
    """Returns the settings of an instance and of its sections, by the names of their keys, as its fields have them."""
    values = {}
    for declared in fields(instance):
        if _KEY in declared.metadata:
            values[declared.metadata[_KEY].name] = getattr(instance, declared.name)
        elif _SECTION in declared.metadata:
            values |= values_of(getattr(instance, declared.name))
    return values


def build[T](config: type[T], values: ConfigValues, **computed: Any) -> T:
    """Returns an instance with the settings and sections in `values`.

    `computed` has other fields, and takes precedence.

    :raises AlreadyReportedError: one of the settings is not valid
    """
    arguments = dict(computed)
    for declared in fields(cast(Any, config)):
        if declared.name in computed:
            continue
        if _KEY in declared.metadata:
            arguments[declared.name] = _value(declared, values)
        elif _SECTION in declared.metadata:
            arguments[declared.name] = build(declared.metadata[_SECTION], values)
    return config(**arguments)


def view[T](config: type[T], values: ConfigValues) -> T:
    """Stands in for an instance while a file is checked. It has the settings and sections, and nothing else.

    Reading an invalid setting raises `AlreadyReportedError`. So a check is skipped only if it needs that setting, and
    one error message can name all mistakes of a file.
    """
    return cast(T, _View(config, values))


class _View:
    def __init__(self, config: type, values: ConfigValues) -> None:
        self._config = config
        self._values = values

    def __getattr__(self, field_name: str) -> Any:
        declared = _field(self._config, field_name)
        if _SECTION in declared.metadata:
            return _View(declared.metadata[_SECTION], self._values)
        return _value(declared, self._values)


def _field(config: type, field_name: str) -> Field[Any]:
    declared: Field[Any] = cast(Any, config).__dataclass_fields__[field_name]
    return declared


def _value(declared: Field[Any], values: ConfigValues) -> Any:
    return declared.metadata[_CONVERT](values[declared.metadata[_KEY]])


def _keys(config: type) -> Iterator[NodeConfigKey[Any]]:
    for declared in fields(cast(Any, config)):
        if _SOURCE in declared.metadata:
            yield from _keys(declared.metadata[_SOURCE])
        elif _KEY in declared.metadata and _IS_ALIAS not in declared.metadata:
            yield declared.metadata[_KEY]
