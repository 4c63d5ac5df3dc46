"""What must be true of the world of transactions when all clients are gone and everything is at rest."""

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from klamm.broker.groups.group_request import OffsetFetchRequest
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import Fetch, PartitionFetch
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId, Offset
from simulator.ledger import Place
from simulator.oracles.transactions.committed_reader import committed_records
from simulator.oracles.transactions.listening import STATE_TOPIC
from simulator.oracles.transactions.log_oracle import batches_of
from simulator.oracles.transactions.log_view import Fate, FatedRecord, read_fates
from simulator.oracles.transactions.offset_log import by_metadata, committed_offsets
from simulator.oracles.transactions.outcome_oracle import Found, OutcomeOracle
from simulator.worlds.transaction_clients import SOURCE

if TYPE_CHECKING:
    from simulator.worlds.transactions import TransactionWorld

_READS: Final = 6
"""For each partition: every offset would take longer than the whole history."""


async def check_end(world: TransactionWorld) -> None:
    """Checks T1 to T5, T9, T13, T18, T27, T32 and T33."""
    fates = {place: read_fates(batches_of(_replica(world, place).log)) for place in world.outputs}
    offsets = read_fates(batches_of(_replica(world, Place(OFFSETS_TOPIC, 0)).log))
    _check_outcomes(world, fates, offsets)
    for place, records in fates.items():
        _check_reads(world, place, records)
    await _check_groups(world, fates, offsets)
    await _check_coordinator(world)


def _replica(world: TransactionWorld, place: Place, broker_id: BrokerId | None = None) -> Partition:
    """The replica on a broker; None: on the leader."""
    leader = world.partition(*place).leader if broker_id is None else broker_id
    assert leader is not None
    manager = world.brokers[leader].manager
    assert manager is not None
    replica = manager.partitions.get(*place)
    assert replica is not None
    return replica


def _check_outcomes(
    world: TransactionWorld, fates: dict[Place, list[FatedRecord]], offsets: Sequence[FatedRecord]
) -> None:
    """Every transaction is there as a whole or not at all, as its client was told."""
    evidence: dict[bytes, list[Found]] = {}
    for place, records in fates.items():
        for record in records:
            where = f"{place.topic}-{place.partition}"
            evidence.setdefault(record.value or b"", []).append(Found(where, record.offset, record.fate))
    judge = OutcomeOracle(world.report).judge
    commits = by_metadata(offsets)
    current = {value.metadata for value in committed_offsets(offsets).values()}
    for transaction in world.ledger.transactions:
        # A topic that was deleted has taken its records along, also those that brokers took without knowing it yet.
        transaction.sends = [send for send in transaction.sends if send.place.topic not in world.ledger.incarnations]
        # Compaction removes an offset that was committed again later; then only the records can be judged.
        name = transaction.name.encode()
        found = commits.get(transaction.name, [])
        if found or transaction.name in current:
            evidence[name] = [Found(OFFSETS_TOPIC, record.offset, record.fate) for record in found]
        else:
            transaction.offsets.clear()
        judge(transaction, evidence)


def _check_reads(world: TransactionWorld, place: Place, records: Sequence[FatedRecord]) -> None:
    """T18: whoever reads from any offset, from any replica and with any limit, gets the committed records."""
    committed = [(record.offset, record.value) for record in records if record.fate is Fate.COMMITTED]
    random = world.random
    for broker_id in world.partition(*place).replicas:
        replica = _replica(world, place, broker_id)
        log: PartitionLog = replica.log
        for _ in range(_READS):
            offset = random.randint(int(log.log_start_offset), int(log.log_end_offset))
            limit = random.choice((1, 300, 100_000))
            found, next_offset = [], offset
            while next_offset < log.log_end_offset:
                request = PartitionFetch(place.topic, None, place.partition, None, Offset(next_offset), limit)
                manager = world.brokers[broker_id].manager
                assert manager is not None
                fetch = Fetch([request], 0, 1, limit, read_committed=True, from_any_replica=True)
                fetch.reads.disable()  # this check cannot wait for a thread
                [outcome] = manager.reader.read(fetch)
                if outcome.error is not ErrorCode.NONE or not outcome.records:
                    world.report("T18", f"{place} on broker {broker_id} gives nothing at {next_offset}: {outcome}")
                    return
                some, next_offset = committed_records(outcome.records, outcome.aborted_transactions, next_offset)
                found += some
            expected = [each for each in committed if each[0] >= offset]
            if found != expected:
                world.report(
                    "T18",
                    f"{place} on broker {broker_id} read from {offset} on with {limit} bytes at a time gives {found}; "
                    f"committed is {expected}",
                )


async def _check_groups(
    world: TransactionWorld, fates: dict[Place, list[FatedRecord]], offsets: Sequence[FatedRecord]
) -> None:
    """T32 and T33: the group's offset is the last committed one in the log. T1: what it stands for was written,
    once."""
    expected = {key.group: int(value.offset) for key, value in committed_offsets(offsets).items()}
    written: dict[str, list[int]] = {}
    for records in fates.values():
        for record in records:
            if record.fate is Fate.COMMITTED and record.value is not None:
                name, _, number = record.value.decode().partition("=")
                written.setdefault(name.partition("#")[0], []).append(int(number))
    for transactional_id in sorted(world.ids):
        group = f"group-{transactional_id}"
        response: Any = await _ask_groups(world, OffsetFetchRequest(group, ((SOURCE, 0),), require_stable=True))
        offset = response.offsets[0]
        if response.error is not ErrorCode.NONE or offset.error is not ErrorCode.NONE:
            world.report("T32", f"the offset of {group} cannot be read: {response}")
            continue
        current = 0 if offset.offset is None else int(offset.offset)
        if current != expected.get(group, 0):
            world.report("T33", f"{group} is at {current}; the last one committed in the log is {expected.get(group)}")
        numbers = sorted(written.get(transactional_id, []))
        if numbers != list(range(current)) and not world.ledger.incarnations:
            world.report("T1", f"{group} is at {current}, and these numbers were written: {numbers}")


async def _ask_groups(world: TransactionWorld, request: OffsetFetchRequest) -> Any:
    leader = world.partition(OFFSETS_TOPIC, 0).leader
    assert leader is not None
    return await world.brokers[leader].groups.fetch_offsets(request)


async def _check_coordinator(world: TransactionWorld) -> None:
    """T27: the next coordinator knows the same. T6 and T28: no transaction is left open."""
    before = await _described(world)
    for transactional_id, description in before.items():
        if description.error is ErrorCode.TRANSACTIONAL_ID_NOT_FOUND and not world.has_begun(transactional_id):
            continue  # its only process was killed before its first request arrived
        if description.state not in ("Empty", "CompleteCommit", "CompleteAbort"):
            world.report("T6", f"{transactional_id} is left in {description.state}: {description}")
    world.elect(STATE_TOPIC, 0)
    leader = world.partition(STATE_TOPIC, 0).leader
    assert leader is not None
    await world.until(lambda: world.brokers[leader].image.end_offset == world.image.end_offset)
    after = await _described(world)
    if before != after:
        world.report("T27", f"the coordinator knew {before}, and its successor knows {after}")


async def _described(world: TransactionWorld) -> dict[str, Any]:
    described: dict[str, Any] = {}
    for transactional_id in sorted(world.ids):
        while True:
            leader = world.partition(STATE_TOPIC, 0).leader
            assert leader is not None
            [description] = await world.brokers[leader].transactions.describe([transactional_id])
            if not description.error.retriable:
                break
            await world.pause()
        # Who used the id last is not in the log.
        described[transactional_id] = replace(description, client_id="", client_host="")
    return described
