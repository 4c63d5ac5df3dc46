"""Valid requests of every API and version, as a client would send them that knows the cluster under attack.

Most values are plausible, so that a request gets deep into its handler: names that exist, ids that brokers have given
out, short times. Some are at the limits of their type.
"""

import dataclasses
import typing
from collections.abc import Callable, Mapping, Sequence
from datetime import timedelta
from functools import cache
from random import Random
from typing import Any, Final
from uuid import UUID

from harness.kafka_client import encode, encode_header
from harness.record_batches import record_batch
from harness.strange_batches import STRANGE, batch, record
from klamm.broker.kafka import messages
from klamm.broker.kafka.table import APIS, Api
from klamm.proto.consumer_protocol import ConsumerProtocolAssignment, ConsumerProtocolSubscription

UNIQUE: Final = "unique-000"
"""In a name, the sender replaces it by another text each time: attackers can make up any number of names."""
_EXTREMES: Final = 0.07
_NULLS: Final = 0.15
_LENGTHS: Final = (0, 1, 1, 1, 2, 3)
_BITS: Final = {"int8": 7, "int16": 15, "uint16": 16, "int32": 31, "int64": 63}
_SMALL: Final = (-1, 0, 0, 1, 1, 2, 3)
_TIMES_MS: Final = (0, 1, 100, 1_000, 6_000, 10_000)
_EXTREME_TIMES_MS: Final = (-(2**31), -1, 300_000, 2**31 - 1)
_ODD_TEXTS: Final = (
    "",
    "*",
    ".",
    "..",
    "x" * 249,
    "y" * 32_700,
    "\u00fc\u20ac\U0001f600\0\n",
    "__consumer_offsets",
    "__transaction_state",
    "__cluster_metadata",
    "(a*)*b",
    UNIQUE,
)


@dataclasses.dataclass(frozen=True, slots=True)
class Vocabulary:
    """What the attackers know about the cluster."""

    topics: Sequence[str]
    topic_ids: Sequence[UUID]
    last_producer_id: int  # each cluster begins to count at a random number
    users: Sequence[str] = ("ann", "bob")
    groups: Sequence[str] = ("g", "g-consumer", "g-static", "g-share", "g-streams")
    members: Sequence[str] = ("", "m1", "m2", UNIQUE)
    transactional_ids: Sequence[str] = ("tx1", "tx2")

    @property
    def producer_ids(self) -> Sequence[int]:
        """None, one of another cluster, the last that was given out, and the next ones, which attackers will get."""
        return (-1, 0, *range(self.last_producer_id, self.last_producer_id + 4))


# Plausible values for fields with these names. Other fields get any text or number.
_TEXTS: Final[Mapping[str, Callable[[Vocabulary], Sequence[str]]]] = {
    "topic": lambda vocabulary: vocabulary.topics,
    "topic_name": lambda vocabulary: vocabulary.topics,
    "topic_names": lambda vocabulary: vocabulary.topics,
    "subscribed_topic_names": lambda vocabulary: vocabulary.topics,
    "name": lambda vocabulary: vocabulary.topics,
    "resource_name": lambda vocabulary: (*vocabulary.topics, *vocabulary.groups, "1", ""),
    "resource_name_filter": lambda vocabulary: (*vocabulary.topics, *vocabulary.groups),
    "group": lambda _: ("g", "g-share", "g-share"),
    "group_id": lambda vocabulary: vocabulary.groups,
    "group_ids": lambda vocabulary: vocabulary.groups,
    "groups": lambda vocabulary: vocabulary.groups,
    "groups_names": lambda vocabulary: vocabulary.groups,
    "key": lambda vocabulary: (*vocabulary.groups, *vocabulary.transactional_ids),
    "coordinator_keys": lambda vocabulary: (*vocabulary.groups, *vocabulary.transactional_ids),
    "member_id": lambda vocabulary: vocabulary.members,
    "group_instance_id": lambda _: ("i1", "i2"),
    "instance_id": lambda _: ("i1", "i2"),
    "subtopology_id": lambda _: ("0", "1"),
    "source_topic_regex": lambda _: ("t.*", "[", "x{1000}{1000}"),
    "protocol_type": lambda _: ("consumer", "consumer", "connect"),
    "protocol_name": lambda _: ("range", "range", "roundrobin"),
    "server_assignor": lambda _: ("uniform", "range"),
    "subscribed_topic_regex": lambda _: ("t.*", "(a|b)+", "[", "x{1000}{1000}", "."),
    "transactional_id": lambda vocabulary: vocabulary.transactional_ids,
    "transactional_ids": lambda vocabulary: vocabulary.transactional_ids,
    "transactional_id_pattern": lambda _: ("tx.*", "(", "(x+x+)+y"),
    "principal": lambda vocabulary: [f"User:{user}" for user in vocabulary.users],
    "principal_filter": lambda vocabulary: [f"User:{user}" for user in vocabulary.users],
    "host": lambda _: ("*", "10.0.3.1"),
    "host_filter": lambda _: ("*", "10.0.3.1"),
    "entity_type": lambda _: ("user", "client-id", "ip"),
    "entity_name": lambda vocabulary: vocabulary.users,
    "client_software_name": lambda _: ("fuzz",),
    "client_software_version": lambda _: ("1.0",),
    "states_filter": lambda _: ("Stable", "Empty", "Ongoing"),
    "state_filters": lambda _: ("Ongoing", "Empty"),
    "types_filter": lambda _: ("classic", "consumer", "share", "streams"),
    "mechanism": lambda _: ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"),
}
_CONFIG_NAMES: Final = (
    "cleanup.policy",
    "retention.ms",
    "segment.bytes",
    "max.message.bytes",
    "min.insync.replicas",
    "compression.type",
    "producer_byte_rate",
    "consumer.session.timeout.ms",
    "share.auto.offset.reset",
    "share.retry.backoff.ms",
    "errors.deadletterqueue.topic.name",
)
_CONFIG_VALUES: Final = ("compact", "delete", "1000000", "-1", "1", "zstd", "earliest", "dlq.t", "", "1e400", "9" * 400)
_OF_CONFIGS: Final = ("AlterableConfig", "CreatableTopicConfig", "CreateableTopicConfig", "OpData")


class Requests:
    """Makes requests at random."""

    def __init__(self, random: Random, vocabulary: Vocabulary) -> None:
        self._random = random
        self.vocabulary = vocabulary
        self._batches = (*valid_batches(), *_batches_of(vocabulary.producer_ids[2:]))

    def frame(self, api: Api, version: int) -> bytes:
        """A request with its header, but without its length."""
        kind = messages.request_class(api.name, version)
        client_id = self._random.choice((None, "", "fuzz", "fuzz", "fuzz", "__admin_client", UNIQUE))
        header = encode_header(api.key, version, 1, client_id, flexible=kind.__flexible__)  # type: ignore[attr-defined]
        return header + encode(self.message(kind))

    def message(self, kind: type) -> Any:
        """A message of one of kio's classes."""
        return kind(**{name: make(self) for name, make in _makers(kind)})

    # --- values: called by what `_makers` returns ----------------------------------------------------------------

    def text(self, name: str, owner: str) -> str:
        random = self._random
        if random.random() < _EXTREMES:
            return random.choice(_ODD_TEXTS)
        if owner in _OF_CONFIGS and name in ("name", "key"):
            return random.choice(_CONFIG_NAMES)
        if name == "value":
            return random.choice(_CONFIG_VALUES)
        choices = _TEXTS.get(name)
        return random.choice(self.vocabulary.topics if choices is None else choices(self.vocabulary))

    def data(self, name: str) -> bytes:
        random = self._random
        if name == "records":
            return random.choice(self._batches)
        if name == "request_id":
            return random.randbytes(16)
        if name == "metadata":
            return ConsumerProtocolSubscription(tuple(self.vocabulary.topics[:2])).encode()
        if name == "assignment":
            return ConsumerProtocolAssignment(()).encode()
        return random.randbytes(random.choice((0, 1, 16, 300)))

    def number(self, name: str, kafka_type: str) -> int:
        random = self._random
        if random.random() < _EXTREMES:
            bits = _BITS[kafka_type]
            return random.choice((0 if kafka_type == "uint16" else -(2**bits), 2**bits - 1))
        if name in ("producer_id", "producer_id_filters"):
            return random.choice(self.vocabulary.producer_ids)
        if name in ("timestamp", "fetch_offset", "offset", "committed_offset"):
            return random.choice((-5, -4, -3, -2, -1, 0, 0, 1, 100))
        if name.endswith("_ms"):
            return random.choice(_TIMES_MS)
        if name == "share_session_epoch":
            return random.choice((-1, 0, 0, 0, 1, 1, 2))
        if name in ("outcome", "acknowledge_types"):
            return random.randrange(7)
        if name.endswith("max_bytes"):
            return random.choice((0, 100, 1 << 20))
        return max(0, random.choice(_SMALL)) if kafka_type == "uint16" else random.choice(_SMALL)

    def time(self) -> timedelta:
        random = self._random
        times = _EXTREME_TIMES_MS if random.random() < _EXTREMES / 2 else _TIMES_MS
        return timedelta(milliseconds=random.choice(times))

    def identifier(self) -> UUID:
        random = self._random
        return (
            UUID(int=random.getrandbits(128) | 1) if random.random() < 0.2 else random.choice(self.vocabulary.topic_ids)
        )

    def flag(self) -> bool:
        return self._random.random() < 0.5

    def real(self) -> float:
        return self._random.choice((0.0, 1.0, 1e6, -1.0, 1e300, float("nan"), float("inf")))

    def maybe(self, make: Callable[[Requests], Any]) -> Any:
        return None if self._random.random() < _NULLS else make(self)

    def several(self, make: Callable[[Requests], Any]) -> tuple[Any, ...]:
        return tuple([make(self) for _ in range(self._random.choice(_LENGTHS))])


type _Make = Callable[[Requests], Any]


@cache
def _makers(kind: type) -> list[tuple[str, _Make]]:
    """For each field of a message its name, and the function that makes its values."""
    hints = typing.get_type_hints(kind)
    return [
        (field.name, _maker(hints[field.name], field.name, str(field.metadata.get("kafka_type")), kind.__name__))
        for field in dataclasses.fields(kind)
    ]


def _maker(hint: Any, name: str, kafka_type: str, owner: str) -> _Make:
    arguments = typing.get_args(hint)
    if type(None) in arguments:
        inner = _maker(next(part for part in arguments if part is not type(None)), name, kafka_type, owner)
        return lambda requests: requests.maybe(inner)
    if typing.get_origin(hint) is tuple:
        inner = _maker(arguments[0], name, kafka_type, owner)
        return lambda requests: requests.several(inner)
    if dataclasses.is_dataclass(hint):
        return lambda requests: requests.message(hint)
    if kafka_type in _BITS:
        return lambda requests: requests.number(name, kafka_type)
    if kafka_type == "string":
        return lambda requests: requests.text(name, owner)
    if kafka_type in ("bytes", "records"):
        return lambda requests: requests.data(name)
    plain: dict[str, _Make] = {
        "bool": Requests.flag,
        "uuid": Requests.identifier,
        "float64": Requests.real,
        "timedelta_i32": Requests.time,
        "timedelta_i64": Requests.time,
    }
    return plain[kafka_type]


@cache
def valid_batches() -> tuple[bytes, ...]:
    """Record batches of all kinds: every codec, transactions, what other producers send, and bombs."""
    values = [b"value %d" % number for number in range(20)]
    plain = [bytes(record_batch(values, compression=codec, timestamps=1_700_000_000_000)) for codec in range(5)]
    strange = [each.batch(1_700_000_000_000) for each in STRANGE.values()]
    bombs = [bytes(record_batch([bytes(1 << 20)], compression=codec)) for codec in range(1, 5)]
    small = [batch(record(), 1)] * 20
    return (*plain, *plain, *_batches_of([0]), *strange, *bombs, *small, b"")


def _batches_of(producer_ids: Sequence[int]) -> list[bytes]:
    return [
        bytes(record_batch(producer_id=producer, producer_epoch=0, base_sequence=sequence, transactional=transactional))
        for producer in producer_ids
        for sequence in (0, 1)
        for transactional in (False, True)
    ]


def versions() -> list[tuple[Api, int]]:
    """Every API that the broker serves, in each of its versions."""
    return [(api, version) for api in APIS.values() for version in range(api.min_version, api.max_version + 1)]
