"""The keyword arguments of producers, consumers and admin clients, with kafka-python's names.

Each is declared here with its type, its default and its check. Editors and type checkers read the types; `config.py`
applies defaults and checks when a client is created, and has the rules that concern several arguments.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import cache
from typing import Annotated, Any, Final, Literal, Protocol, TypeAlias, TypeVar, get_args, get_type_hints  # noqa: TID251

from typing_extensions import TypeForm

from ..base.spelling import did_you_mean
from ..proto.errors import KafkaConfigurationError
from ..proto.identifiers import GRPC_MESSAGE_BYTES_MAX, RECORD_BATCH_BYTES_MAX
from .security import SECURITY_DEFAULTS, SecurityArguments
from .serialization.registry import SchemaRegistry, SchemaSource
from .strategies.assignors import Assignor
from .strategies.partitioner import Partitioner, PartitionerName
from .structs import LostJob

REQUEST_SIZE_MAX: Final = GRPC_MESSAGE_BYTES_MAX - 1024 * 1024
"""Leaves room in a gRPC message for the fields around the batches. A larger batch is sent alone, in pieces."""
FOR_ANY_RECORD: Final[Mapping[str, Any]] = dict.fromkeys(
    ("max_request_size", "buffer_memory"), RECORD_BATCH_BYTES_MAX + 1024 * 1024
)
"""Producer arguments under which only the topic limits the size of a record."""
WITH_RETRIES: Final[Mapping[str, Any]] = {"_with_retries": True}
"""Makes a consumer return the retries of queues too. It is only for Klamm's tools that must see all of a log."""
_INT32_MAX: Final = 2**31 - 1
_NAME_LENGTH_MAX: Final = 249

Serializer = Callable[[Any], bytes | Awaitable[bytes | None] | None]
"""Only an `AsyncProducer` takes an async one."""
Deserializer = Callable[[bytes], Any]
"""It is not called for a missing key or value."""
Servers = str | Iterable[str] | None
Acks = Literal["all", -1, 0, 1]
Compression = Literal[None, "none", "gzip", "snappy", "lz4", "zstd"]
OffsetReset = Literal["earliest", "latest", "none"]
IsolationLevel = Literal["read_uncommitted", "read_committed"]
AssignorChoice = str | Assignor | type[Assignor]
Exceptions = type[Exception] | tuple[type[Exception], ...]

V = TypeVar("V", default=Any)  # for the alias below

MYPY: Final = False  # mypy takes this name as true
if not MYPY:
    # With a `type` statement, pyright infers V from only one member of a union.
    TypeOrTypes: TypeAlias = TypeForm[V] | Mapping[str, TypeForm[V]]
    """One type for all topics, or a type for each."""
else:
    # Where a TypeForm is part of a union, mypy reads `Order | None` as a type only if it fits before V is known.
    # `Any` makes it fit, and inside a recursive alias it does not keep mypy from inferring V.
    type _AnyType = Any | list[_AnyType]
    TypeOrTypes: TypeAlias = TypeForm[V | _AnyType] | Mapping[str, TypeForm[V]]


class CommonArguments(SecurityArguments, total=False):
    """The arguments that all clients have, and the only ones of `Admin` and `AsyncAdmin`."""

    bootstrap_servers: Annotated[Servers, Argument(None)]
    """Brokers for the first connection, at their gRPC or Kafka ports; the others are found through them.
    None: the environment variable KLAMM_BOOTSTRAP_SERVERS, or else the three brokers of `klamm up`.
    """
    client_id: Annotated[str | None, _or_default(_text("klamm"))]
    """The name of the client for the brokers."""
    request_timeout_ms: Annotated[int, _integer(30_000, least=1)]
    """How long to wait for the response to a request. The time starts again whenever a part of its records has crossed
    the network. Opening a connection may take a sixth of it, and at least 5 s.
    """
    receive_buffer_bytes: Annotated[int | None, _optional(_integer(-1, least=-1))]
    """How many bytes each broker may send per round trip. Raise it to fill a long link: 8 MiB allow 100 MB/s at 80 ms.
    It takes up to that much memory per broker. None, -1 and smaller values leave it at 1 MiB.
    """
    api_version: Annotated[str | tuple[int, ...] | None, Argument(None)]
    """Ignored. Programs for kafka-python and aiokafka use it to choose a version of Kafka's protocol."""
    loop: Annotated[None, _only_none("a client uses the event loop on which you start it")]
    """Only None, which is aiokafka's default. A client uses the event loop on which you start it."""
    ssl_context: Annotated[None, _only_none("pass ssl_cafile, ssl_certfile and ssl_keyfile instead")]
    """Only None, which is the default of kafka-python and aiokafka. gRPC needs the files of the certificates."""


class _RecordClientArguments[V = Any, K = Any](CommonArguments, total=False):
    value_type: Annotated[TypeOrTypes[V], Argument(None)]
    """The type of the values: a pydantic model, a dataclass, a msgspec Struct, a Protobuf message, or a union. Add
    `| None` to allow tombstones. A dict such as `{"invoices": Invoice, "mails": Mail}` gives each topic its own type.
    """
    key_type: Annotated[TypeOrTypes[K], Argument(None)]
    """The same for keys. A `str`, an `int` or a `UUID` is written as plain text."""
    registry: Annotated[SchemaRegistry | None, Argument(None)]
    """A `klamm.schemas.Registry` for the schemas of these types. None: records are plain JSON or Protobuf."""
    value_schema: Annotated[SchemaSource | None, Argument(None)]
    """A schema as text, a dict or a `Path`, or "latest". A producer writes with it, instead of deriving one from the
    type. A consumer converts Avro records to it. If `value_type` is a dict, a dict here maps topics to schemas.
    """
    key_schema: Annotated[SchemaSource | None, Argument(None)]
    """The same for keys."""
    retry_backoff_ms: Annotated[int, _integer(20)]
    """The delay before a first retry."""
    metadata_max_age_ms: Annotated[int, _integer(300_000)]
    """Metadata is updated after this time even without a reason."""


class ProducerArguments[V = Any, K = Any](_RecordClientArguments[V, K], total=False):
    """The arguments of `Producer` and `AsyncProducer`."""

    key_serializer: Annotated[Serializer | SerializerObject | None, Argument(None)]
    """Turns keys into bytes. None: they are bytes."""
    value_serializer: Annotated[Serializer | SerializerObject | None, Argument(None)]
    """Turns values into bytes: a function, or an object of confluent-kafka or kafka-python. None: they are bytes."""
    partitioner: Annotated[Partitioner | PartitionerName | None, _function_or_one_of(PartitionerName)]
    """Places keys. None or "murmur2_random": as Kafka's Java client does. "consistent_random": as confluent-kafka does.

    A function gets the key, all partitions and the available ones, and returns one. With None, the producer refuses
    tombstones for a compacted topic whose keys were placed in another way.
    """
    acks: Annotated[Acks, Argument("all", _check_acks)]
    """Who must acknowledge a record: all in-sync replicas ("all" or -1), the leader (1), or nobody (0)."""
    compression_type: Annotated[Compression, _one_of(None, Compression)]
    """How batches are compressed."""
    retries: Annotated[int, _integer(_INT32_MAX)]
    """How often a batch is sent again, within `delivery_timeout_ms`."""
    batch_size: Annotated[int, _integer(16_384, most=REQUEST_SIZE_MAX)]
    """A batch with this many bytes is sent without waiting for `linger_ms`."""
    max_batch_size: Annotated[int | None, _optional(_integer(16_384, most=REQUEST_SIZE_MAX))]
    """aiokafka's name for `batch_size`."""
    linger_ms: Annotated[int, _integer(0)]
    """How long a batch waits for more records. Even with 0, a small batch waits for up to 15 ms while its broker has
    not answered the previous request, unless you call `flush` or set `acks=0`."""
    buffer_memory: Annotated[int, _integer(33_554_432, least=1)]
    """Bytes for records that wait to be sent."""
    max_block_ms: Annotated[int, _integer(60_000)]
    """How long `send` waits for metadata or free memory, and the calls for transactions for a response."""
    max_request_size: Annotated[int, _integer(1_048_576, least=1)]
    """The largest record, and the largest request, in bytes. A record must also fit into `buffer_memory`."""
    delivery_timeout_ms: Annotated[int, _integer(120_000, least=1)]
    """A record that is not acknowledged after this time has failed."""
    max_in_flight_requests_per_connection: Annotated[int, _integer(5, least=1)]
    """How many batches of a partition may wait for a response at the same time."""
    allow_auto_create_topics: Annotated[bool, _boolean(default=True)]
    """Whether the cluster may create a missing topic."""
    transactional_id: Annotated[str | None, _name()]
    """Allows transactions. A new producer with the same id takes over from the old one."""
    transaction_timeout_ms: Annotated[int, _integer(60_000, least=1)]
    """The brokers abort a transaction that is open for longer."""
    enable_idempotence: Annotated[bool | None, Argument(None)]
    """Whether retries are prevented from writing a record twice. None: yes, unless other arguments exclude it."""


class _ReaderArguments[V = Any, K = Any](_RecordClientArguments[V, K], total=False):
    key_deserializer: Annotated[Deserializer | DeserializerObject | None, Argument(None)]
    """Turns bytes into keys. None: they stay bytes."""
    value_deserializer: Annotated[Deserializer | DeserializerObject | None, Argument(None)]
    """Turns bytes into values: a function, or an object of confluent-kafka or kafka-python. None: they stay bytes."""
    default_api_timeout_ms: Annotated[int, _integer(60_000, least=1)]
    """The timeout of calls that pass no `timeout_ms`."""
    consumer_timeout_ms: Annotated[float, Argument(float("inf"), _check_duration)]
    """Iteration ends when there has been nothing left to read for this long. An outage or a rebalance does not count.
    If you set it, iteration raises an error when the brokers have not responded for `default_api_timeout_ms`.
    """


class ConsumerArguments[V = Any, K = Any](_ReaderArguments[V, K], total=False):
    """The arguments of `Consumer` and `AsyncConsumer`."""

    default_offset_commit_callback: Annotated[Callable[..., Any] | None, _function()]
    """Called after asynchronous commits that have no callback of their own."""
    group_id: Annotated[str | None, _name()]
    """The consumer group. None: the consumer reads all partitions and commits nothing."""
    group_instance_id: Annotated[str | None, _name()]
    """Makes it a static member, which keeps its partitions when it restarts."""
    enable_auto_commit: Annotated[bool, _boolean(default=True)]
    """Whether offsets are committed automatically."""
    exclude_internal_topics: Annotated[bool, _boolean(default=True)]
    """Whether a pattern ignores internal topics."""
    auto_commit_interval_ms: Annotated[int, _integer(5_000)]
    """The time between two automatic commits."""
    session_timeout_ms: Annotated[int, _integer(45_000, least=1)]
    """A member without heartbeats for this long is removed from the group."""
    heartbeat_interval_ms: Annotated[int, _integer(3_000, least=1)]
    """The time between two heartbeats."""
    max_poll_interval_ms: Annotated[int, _integer(300_000, least=1)]
    """A member that does not call `poll` for this long leaves the group."""
    # The default of kafka-python. Java's is ["range", "cooperative-sticky"].
    partition_assignment_strategy: Annotated[
        AssignorChoice | Iterable[AssignorChoice], Argument(("range", "roundrobin"))
    ]
    """How the group may assign partitions, the preferred way first."""
    auto_offset_reset: Annotated[OffsetReset | None, _optional(_one_of(None, OffsetReset))]
    """Where to start without a valid offset. "none" raises an error instead. None: a group begins at the oldest record,
    and raises an error if records were deleted before it read them. A consumer without a group begins at the end.
    """
    until_end: Annotated[bool, _boolean(default=False)]
    """Whether to stop at the records that the topics have when the consumer starts. A loop, `run` and `run_batches`
    then end when the group has finished them, and a missing topic is an error. It needs a `group_id`.
    """
    isolation_level: Annotated[IsolationLevel, _one_of("read_committed", IsolationLevel)]
    """With "read_committed", a consumer skips aborted transactions and waits for open ones to end."""
    max_poll_records: Annotated[int | None, _or_default(_integer(500, least=1))]
    """The most records that one `poll` returns."""
    fetch_min_bytes: Annotated[int, _integer(1)]
    """A broker waits until it has this many bytes, or until `fetch_max_wait_ms` is over."""
    fetch_max_wait_ms: Annotated[int, _integer(500)]
    """How long a broker waits for `fetch_min_bytes`. A shorter `consumer_timeout_ms` lowers it, down to 100."""
    fetch_max_bytes: Annotated[int, _integer(52_428_800, least=1)]
    """The largest response in bytes, and roughly how much the consumer keeps in memory. The consumer starts with
    256 KiB, and then asks for no more than the network carries in a few seconds.
    """
    max_partition_fetch_bytes: Annotated[int, _integer(1_048_576, least=1)]
    """How many bytes a response may have for one partition."""
    check_crcs: Annotated[bool, _boolean(default=True)]
    """Whether to check batches for damage."""


class ShareConsumerArguments[V = Any, K = Any](_ReaderArguments[V, K], total=False):
    """The arguments of `ShareConsumer` and `AsyncShareConsumer`. Attempts and locks are settings of the group."""

    group_id: Annotated[str | None, _name()]
    """The share group. It is required."""
    concurrency: Annotated[int | None, _optional(_integer(1, least=1))]
    """The most jobs in progress at a time, for a loop that hands them to threads or tasks. The loop waits for a free
    slot. None: each thread or task that polls has one job at a time.
    """
    suppress: Annotated[Exceptions, Argument((), _check_exceptions)]
    """Exceptions that `with job:` logs, and does not raise. With `Exception`, a worker survives every failed job."""
    on_lost: Annotated[Callable[[LostJob], object] | None, _function()]
    """Called for each job whose lock was lost or whose outcome was not stored. A warning is logged as well. It runs
    in a background thread, and must not block.
    """
    job_timeout_ms: Annotated[float, Argument(float("inf"), _check_duration)]
    """A job that takes longer is released, and counts as lost. The work itself is not interrupted. If it holds the
    GIL, the broker stops renewing the job's lock, so the job comes back up to one lock duration later.
    """
    max_prefetch: Annotated[int, _integer(500)]
    """The most jobs that are prefetched, which happens only while jobs take a few milliseconds. 0: none."""


class SerializerObject(Protocol):
    """What kafka-python accepts in place of a function."""

    @property
    def serialize(self) -> Callable[..., Any]:
        """A method that takes `(topic, headers, data)` or `(topic, data)`, and returns bytes."""


class DeserializerObject(Protocol):
    """What kafka-python accepts in place of a function."""

    @property
    def deserialize(self) -> Callable[..., Any]:
        """A method that takes `(topic, headers, data)` or `(topic, data)`, and returns the key or value."""


@dataclass(frozen=True, slots=True)
class Argument:
    """The default of an argument, and a function from its name and value to the value to use."""

    default: Any
    check: Callable[[str, Any], Any] = lambda _name, value: value


def checked_values(client: str, declaration: type, given: Mapping[str, Any]) -> dict[str, Any]:
    """Returns a value for each argument of one of the classes above. Those for security are not checked yet.

    :raises KafkaConfigurationError: an argument is unknown or not valid
    """
    declared = _declared(declaration)
    for name in given:
        if name not in declared:
            hint = did_you_mean(name, declared) or "; see docs/reference/sdk.md"
            raise KafkaConfigurationError(f"{client} has no argument {name!r}{hint}")
    return {name: argument.check(name, given.get(name, argument.default)) for name, argument in declared.items()}


def invalid(name: str, value: object, expected: str) -> KafkaConfigurationError:
    """Returns the error that names an argument, its value and what is allowed."""
    return KafkaConfigurationError(f"{name}: {value!r} is not valid; must be {expected}")


@cache
def _declared(declaration: type) -> dict[str, Argument]:
    return {
        name: Argument(SECURITY_DEFAULTS[name]) if name in SECURITY_DEFAULTS else hint.__metadata__[0]
        for name, hint in get_type_hints(declaration, include_extras=True).items()
    }


def _where(default: object, is_valid: Callable[[Any], bool], expected: str) -> Argument:
    def check(name: str, value: Any) -> Any:
        if not is_valid(value):
            raise invalid(name, value, expected)
        return value

    return Argument(default, check)


def _integer(default: int, least: int = 0, most: int = _INT32_MAX) -> Argument:
    def is_valid(value: object) -> bool:
        return isinstance(value, int) and not isinstance(value, bool) and least <= value <= most

    return _where(default, is_valid, f"a whole number from {least} to {most}")


def _optional(argument: Argument) -> Argument:
    return Argument(None, lambda name, value: None if value is None else argument.check(name, value))


def _or_default(argument: Argument) -> Argument:
    """Lets None stand for the default, as it does in aiokafka."""
    return Argument(None, lambda name, value: argument.default if value is None else argument.check(name, value))


def _only_none(advice: str) -> Argument:
    return _where(None, lambda value: value is None, f"None; {advice}")


def _name() -> Argument:
    def is_valid(value: object) -> bool:
        return value is None or (isinstance(value, str) and bool(value.strip()) and len(value) <= _NAME_LENGTH_MAX)

    return _where(None, is_valid, f"a string of 1 to {_NAME_LENGTH_MAX} characters, or None")


def _text(default: str) -> Argument:
    return _where(default, lambda value: isinstance(value, str), "a string")


def _boolean(*, default: bool) -> Argument:
    return _where(default, lambda value: isinstance(value, bool), "True or False")


def _one_of(default: object, literal: object) -> Argument:
    allowed = get_args(literal)
    return _where(default, lambda value: value in allowed, "one of " + ", ".join(map(repr, allowed)))


def _function() -> Argument:
    return _where(None, lambda value: value is None or callable(value), "a function")


def _function_or_one_of(literal: object) -> Argument:
    names = get_args(literal)
    wanted = "a function, or one of " + ", ".join(map(repr, names))
    return _where(None, lambda value: value is None or callable(value) or value in names, wanted)


def _check_acks(name: str, value: Any) -> Any:
    if isinstance(value, bool) or value not in get_args(Acks):
        raise invalid(name, value, '"all", 1 or 0')
    return -1 if value == "all" else value


def _check_exceptions(name: str, value: Any) -> Any:
    kinds = value if isinstance(value, tuple) else (value,)
    if not all(isinstance(kind, type) and issubclass(kind, Exception) for kind in kinds):
        raise invalid(name, value, "a subclass of Exception, or a tuple of them")
    return kinds


def _check_duration(name: str, value: Any) -> Any:
    if isinstance(value, bool) or not isinstance(value, int | float) or not value >= 0:
        raise invalid(name, value, 'a number of milliseconds, or float("inf")')
    return value
