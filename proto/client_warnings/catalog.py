"""Every kind of warning about a client: its name, what it says, and its remedy. Pure.

docs/testing/client-warnings.md describes each one. The test kit finds all kinds, and every broker those of
`IN_BROKERS`.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, NamedTuple, override

from ...base.spelling import did_you_mean
from ..errors import ErrorCode
from .libraries import recognize, settings_of


class WarningKind(StrEnum):
    """The kinds of warnings. Each is equal to its name as a text, such as "weak_acks"."""

    REFUSED_RECORDS = "refused_records"
    DUPLICATE_RECORDS = "duplicate_records"
    WEAK_ACKS = "weak_acks"
    KEY_IN_TWO_PARTITIONS = "key_in_two_partitions"
    PRODUCER_PER_RECORD = "producer_per_record"
    INCOMPLETE_TRANSACTION = "incomplete_transaction"
    OPEN_TRANSACTION = "open_transaction"
    OUTPUT_OUTSIDE_TRANSACTION = "output_outside_transaction"
    ABORTED_RECORDS_READ = "aborted_records_read"
    RECORDS_SKIPPED = "records_skipped"
    RESET_AFTER_REFUSED_OFFSET_FETCH = "reset_after_refused_offset_fetch"
    COMMIT_BEFORE_DELIVERY = "commit_before_delivery"
    COMMIT_AFTER_REFUSED_PRODUCE = "commit_after_refused_produce"
    COMMIT_OF_LAST_OFFSET = "commit_of_last_offset"
    COMMIT_BEYOND_FETCHED = "commit_beyond_fetched"
    COMMIT_PER_RECORD = "commit_per_record"
    UNUSED_COMMITS = "unused_commits"
    NO_LEAVE_GROUP = "no_leave_group"
    EXPIRED_LOCKS = "expired_locks"
    UNEVEN_MERGE = "uneven_merge"
    MISTYPED_TOPIC = "mistyped_topic"
    SINGLE_REPLICA = "single_replica"
    OLD_CLIENT = "old_client"


IN_BROKERS: Final = (
    WarningKind.REFUSED_RECORDS,
    WarningKind.WEAK_ACKS,
    WarningKind.PRODUCER_PER_RECORD,
    WarningKind.ABORTED_RECORDS_READ,
    WarningKind.COMMIT_PER_RECORD,
    WarningKind.EXPIRED_LOCKS,
    WarningKind.UNEVEN_MERGE,
    WarningKind.MISTYPED_TOPIC,
    WarningKind.SINGLE_REPLICA,
    WarningKind.OLD_CLIENT,
)

RECORD_ERRORS: Final = frozenset(
    {
        ErrorCode.MESSAGE_TOO_LARGE,
        ErrorCode.RECORD_LIST_TOO_LARGE,
        ErrorCode.INVALID_RECORD,
        ErrorCode.INVALID_TIMESTAMP,
        ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT,
        ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
    }
)
"""The errors with which a broker refuses records for what they are. Sending them again does not help."""


class _Wording(NamedTuple):
    message: str  # continues "The client ...", with the topic, the group and the facts of a finding
    remedy: str  # with the settings of `libraries.py`


_WORDINGS: Final = {
    WarningKind.REFUSED_RECORDS: _Wording(
        "sent records to {topic!r} that were refused with {error}. They are lost unless it has noticed.",
        "Check {results}: flush() does not raise. Keep {request_size} below the topic's max.message.bytes, and give "
        "every record for a compacted topic a key.",
    ),
    WarningKind.DUPLICATE_RECORDS: _Wording(
        "repeated a request without idempotence, so {topic}-{partition} has the same record at offsets {first} and "
        "{second}.",
        "Set {idempotence}.",
    ),
    WarningKind.WEAK_ACKS: _Wording(
        "writes to {topic!r} with acks={acks}. Records that it takes for stored are lost if the leader fails.",
        "Set {acks}.",
    ),
    WarningKind.KEY_IN_TWO_PARTITIONS: _Wording(
        "put a key into {topic}-{partition} that {other_client!r} put into {topic}-{other_partition}. Records with "
        "this key are in no order, and a tombstone does not delete its value.",
        "Let all producers of the topic hash keys alike: use {murmur2}.",
    ),
    WarningKind.PRODUCER_PER_RECORD: _Wording(
        "made {count} producers in a short time. Each needs connections and metadata of its own, and nothing is "
        "batched.",
        "Make one producer when the program starts, and use it for all records.",
    ),
    WarningKind.INCOMPLETE_TRANSACTION: _Wording(
        "committed a transaction of {transactional_id!r} although its records for {topic!r} were refused with "
        "{error}. The transaction lacks them.",
        "Before the commit, flush and check {results}. After an error, abort, and make a new producer with the same "
        "transactional id.",
    ),
    WarningKind.OPEN_TRANSACTION: _Wording(
        "left a transaction of {transactional_id!r} open. Until it times out, consumers with read_committed get "
        "nothing that was written to {topic!r} after it began.",
        "Commit or abort every transaction, also after an exception and before the program ends.",
    ),
    WarningKind.OUTPUT_OUTSIDE_TRANSACTION: _Wording(
        "commits the offsets of group {group!r} in transactions of {transactional_id!r}, but writes to {topic!r} "
        "outside them. After a crash or an abort, those records are written twice or not at all.",
        "Send the records with the producer that has the transactional id, before it commits the transaction.",
    ),
    WarningKind.ABORTED_RECORDS_READ: _Wording(
        "reads {topic!r} with read_uncommitted, so it also gets the records of the aborted transactions there.",
        "Set {read_committed}.",
    ),
    WarningKind.RECORDS_SKIPPED: _Wording(
        "had no valid offset{of_group} for {topic}-{partition} and began at the end, so it skipped the "
        "records from offset {first} through offset {last}.",
        "Set {earliest}.",
    ),
    WarningKind.RESET_AFTER_REFUSED_OFFSET_FETCH: _Wording(
        "got {error} when it asked for the offsets of group {group!r}. It acted as if nothing was committed, and "
        "began to read {topic}-{partition} at offset {offset}.",
        "aiokafka does this. Set {no_reset}, and poll again after NoOffsetForPartitionError.",
    ),
    WarningKind.COMMIT_BEFORE_DELIVERY: _Wording(
        "committed all that it had read in group {group!r} while its records for {topic!r} were not acknowledged. "
        "A crash at that moment loses them.",
        "Set {manual_commit}. Flush, check {results}, and only then commit.",
    ),
    WarningKind.COMMIT_AFTER_REFUSED_PRODUCE: _Wording(
        "committed all that it had read in group {group!r} after its records for {topic!r} were refused with "
        "{error}. Nothing will write them again.",
        "Set {manual_commit}. Flush and check {results}; after an error, stop or write to a dead letter topic.",
    ),
    WarningKind.COMMIT_OF_LAST_OFFSET: _Wording(
        "commits the offset of the last record that it has read: {offset} for {topic}-{partition} in group "
        "{group!r}. After each restart it reads that record again.",
        "Commit the offset of the next record: the last one's plus 1.",
    ),
    WarningKind.COMMIT_BEYOND_FETCHED: _Wording(
        "committed offset {offset} for {topic}-{partition} in group {group!r}, but had fetched only the offsets "
        "below {fetched}. The next member skips records.",
        "Commit the offset of the last processed record plus 1, for each partition its own.",
    ),
    WarningKind.COMMIT_PER_RECORD: _Wording(
        "committed {count} times in a row after a single record, in group {group!r}. Each commit is a replicated "
        "write, which limits its speed.",
        "Commit after each batch of records, or every few seconds.",
    ),
    WarningKind.UNUSED_COMMITS: _Wording(
        "read {topic}-{partition} from its start again, although group {group!r} had committed offset {offset}. The "
        "lag of this group says nothing about the program.",
        "Begin at the committed offsets: subscribe, or assign partitions without offsets, and do not seek. If the "
        "program keeps its own offsets, set {manual_commit}.",
    ),
    WarningKind.NO_LEAVE_GROUP: _Wording(
        "disconnected without leaving group {group!r}. Nobody reads its partitions until its session ends.",
        "Close the consumer before the program ends, also after an exception and on SIGTERM.",
    ),
    WarningKind.EXPIRED_LOCKS: _Wording(
        "held records of {topic!r} in share group {group!r} until their locks of {lock_ms} ms ended. They are "
        "delivered again, so their work is repeated, and each time costs them an attempt.",
        "Take fewer records at once: lower max.poll.records, and give the group share.acquire.mode=record_limit. For "
        "long jobs, renew their locks, or raise the group's share.record.lock.duration.ms.",
    ),
    WarningKind.UNEVEN_MERGE: _Wording(
        "reads {topic!r} together with {other_topic!r}, which has fewer partitions, in streams group {group!r}. "
        "By default, Kafka Streams 4.4 then processes only {read} of the {partitions} partitions of {topic!r}.",
        "Set group.protocol=classic, or give these topics the same number of partitions.",
    ),
    WarningKind.MISTYPED_TOPIC: _Wording(
        "asked for the missing topic {topic!r}, which created it. It may have meant {other_topic!r}.",
        "Correct the name and delete the topic. To get an error instead, set {auto_create}.",
    ),
    WarningKind.SINGLE_REPLICA: _Wording(
        "created {topic!r} with one replica in a cluster of {brokers} brokers. The topic is offline whenever its "
        "broker is, and lost with that broker's disk.",
        "Ask for a replication factor of 3, or of -1 for the cluster's default.",
    ),
    WarningKind.OLD_CLIENT: _Wording(
        "sent version {version} of the request {api}, and was disconnected. As in Kafka 4, versions before {oldest} "
        "are not served. Its program may see no error.",
        "{newer_protocol}",
    ),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientWarning:
    """A mistake of a client, and what to change. As a text, it is the kind, the message and the remedy.

    Example:

        from klamm.client import Producer

        def test_weak_acks_are_noticed(klamm):
            klamm.topic("invoices")
            with Producer(acks=1) as producer:
                producer.send("invoices", b"1").get()
            assert [warning.kind for warning in klamm.warnings()] == ["weak_acks"]
    """

    kind: str
    """A value of `WarningKind`. A newer broker may know further ones."""
    client: str
    """The client id."""
    library: str = ""
    """The name and version of the client's software, if it sent them."""
    message: str
    """What the client has done, and why that is a problem."""
    remedy: str
    """What to change."""
    topic: str | None = None
    """The topic that the warning is about, if any."""
    group: str | None = None
    """The group that the warning is about, if any."""

    @override
    def __str__(self) -> str:
        return f"{self.kind}: {self.message} {self.remedy}"


def warning_about(
    kind: WarningKind, client: str, library: str, *, topic: str | None = None, group: str | None = None, **facts: object
) -> ClientWarning:
    """Puts a finding into words. `facts` are the further values that the message of this kind names."""
    wording = _WORDINGS[kind]
    who = f"Client {client!r}" if client else "A client without an id"
    what = wording.message.format(topic=topic, group=group, **facts)
    return ClientWarning(
        kind=kind.value,
        client=client,
        library=library,
        message=f"{who} ({library}) {what}" if library else f"{who} {what}",
        remedy=wording.remedy.format(**settings_of(recognize(library, client))),
        topic=topic,
        group=group,
    )


def kinds_named(names: Iterable[str]) -> frozenset[WarningKind]:
    """Returns the kinds with these names.

    :raises ValueError: one is unknown
    """
    wanted = list(names)
    for name in wanted:
        if name not in _WORDINGS:
            hint = did_you_mean(name, map(str, WarningKind)) or "; see docs/testing/client-warnings.md#all-warnings"
            raise ValueError(f"{name!r} is no kind of warning{hint}")
    return frozenset(map(WarningKind, wanted))
