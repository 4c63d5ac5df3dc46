"""Decides on the registration, fencing and controlled shutdown of brokers (KIP-631, KIP-841, KIP-966).

A registered broker is in one of these states:

    from                   to                      when
    -                      fenced                  RegisterBroker
    fenced                 active                  UnfenceBroker: its heartbeats say it has replayed its registration
    active                 fenced                  FenceBrokers: its session has expired
    active                 controlled shutdown     ControlledShutdown: it asks to leave
    controlled shutdown    fenced                  FenceBrokers: it has stopped
    any                    fenced                  RegisterBroker of a new incarnation, under a new epoch
    fenced                 -                       UnregisterBroker

Records that remove a broker from ISRs come before the record that changes its state; records that add it come after. So
a reader that has seen only some of them never sees a broker in an ISR where it may not be (rule 7). A broker in
controlled shutdown still replicates, and leaves its ISRs over several commands.
"""

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from dataclasses import replace

from ...cluster.image import BrokerRegistration, MetadataImage, PartitionImage, TopicImage
from ...cluster.records import broker_change_record, unregister_broker_record
from ...cluster.topic_config import TopicConfig
from ...proto import command_pb2
from ...proto.command_pb2 import CommandResponse
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerEpoch, BrokerId
from ...proto.metadata_pb2 import MetadataRecord, RegisterBrokerRecord
from .election import Election, LiveBrokers, PartitionChange, TopicRules
from .limits import BROKERS_MAX, ENDPOINTS_PER_BROKER_MAX, NAME_LENGTH_MAX
from .result import ControllerResult, ItemError, refused

_ID_LENGTH = 16


def broker_epoch_error(image: MetadataImage, broker_id: int, broker_epoch: int) -> ItemError | None:
    """Returns the error if a command from this broker, under this epoch, must be rejected (rule 11)."""
    broker = image.brokers.get(BrokerId(broker_id))
    if broker is None:
        return ItemError(ErrorCode.STALE_BROKER_EPOCH, f"broker {broker_id} is not registered")
    if broker.broker_epoch != broker_epoch:
        return ItemError(
            ErrorCode.STALE_BROKER_EPOCH,
            f"broker {broker_id} is registered under epoch {broker.broker_epoch}, not {broker_epoch}",
        )
    return None


def decide_register_broker(image: MetadataImage, command: command_pb2.RegisterBrokerCommand) -> ControllerResult:
    """Registers a broker process. It may send the command again if it missed the response."""
    existing = image.brokers.get(BrokerId(command.broker_id))
    error = _registration_error(image, command, existing) or _worker_error(image, command, existing)
    if error is not None:
        return refused(error.error_code, error.message)
    if existing is not None and existing.incarnation_id == command.incarnation_id:
        records = []
        amended = _registration_record(
            command,
            existing.broker_epoch,
            fenced=existing.fenced,
            in_controlled_shutdown=existing.in_controlled_shutdown,
            in_maintenance=existing.in_maintenance,
        )
        if BrokerRegistration.from_record(amended.register_broker) != existing:
            records.append(amended)
        return _registered(image, records, existing.broker_epoch)
    if existing is not None and existing.log_dir_id != command.log_dir_id and command.keeps_last_copies:
        error = _missing_folder_error(image, existing)
        if error is not None:
            return refused(error.error_code, error.message)
    records = _records_of_new_incarnation(image, command, existing)
    # The epoch is the offset of the registration record. So it grows, and a broker knows when it has replayed it.
    broker_epoch = BrokerEpoch(image.end_offset + len(records))
    worker_of = _worker_of(command)
    before = existing if existing is not None or worker_of is None else image.brokers.get(worker_of)
    registered = _registration_record(
        command,
        broker_epoch,
        fenced=True,
        in_controlled_shutdown=False,
        in_maintenance=before is not None and before.in_maintenance,
    )
    records.append(registered)
    return _registered(image, records, broker_epoch)


def _registration_error(
    image: MetadataImage, command: command_pb2.RegisterBrokerCommand, existing: BrokerRegistration | None
) -> ItemError | None:
    if command.cluster_id and command.cluster_id != image.cluster_id:
        return ItemError(
            ErrorCode.INCONSISTENT_CLUSTER_ID,
            f"broker {command.broker_id} belongs to cluster {command.cluster_id}, this is {image.cluster_id}",
        )
    if (
        existing is not None
        and command.previous_incarnation_alive
        and existing.incarnation_id != command.incarnation_id
    ):
        return ItemError(
            ErrorCode.DUPLICATE_BROKER_REGISTRATION,
            f"another process is alive under broker id {command.broker_id}; give each broker its own node.id",
        )
    if existing is None and len(image.brokers) >= BROKERS_MAX:
        return ItemError(ErrorCode.POLICY_VIOLATION, f"a cluster has at most {BROKERS_MAX} brokers")
    for broker in image.brokers.values():
        if broker.log_dir_id == command.log_dir_id and broker.broker_id != command.broker_id:
            return ItemError(
                ErrorCode.INVALID_REQUEST,
                f"the log folder of broker {command.broker_id} is the one broker {broker.broker_id} registered with; "
                "a copied folder cannot serve as another broker's",
            )
    problem = _registration_problem(command)
    if problem is not None:
        return ItemError(ErrorCode.INVALID_REQUEST, problem)
    if command.metadata_version < image.metadata_version:
        return ItemError(
            ErrorCode.UNSUPPORTED_VERSION,
            f"broker {command.broker_id} has an older version of Klamm, which does not support metadata.version "
            f"{image.metadata_version}; start the version that the other brokers have",
        )
    return None


def _worker_of(command: command_pb2.RegisterBrokerCommand) -> BrokerId | None:
    return BrokerId(command.worker_of) if command.HasField("worker_of") else None


def _worker_error(
    image: MetadataImage, command: command_pb2.RegisterBrokerCommand, existing: BrokerRegistration | None
) -> ItemError | None:
    """Returns an error if a registration would change which brokers share a node.

    Replicas were placed so that no node holds two of a partition, and a registration must not undo that (rule 30).
    """
    broker_id = BrokerId(command.broker_id)
    worker_of = _worker_of(command)
    problem = None
    if existing is not None:
        if existing.worker_of != worker_of:
            what = "a broker of its own" if existing.worker_of is None else f"a worker of broker {existing.worker_of}"
            problem = f"broker {broker_id} is registered as {what}; drain and unregister it, or choose another node.id"
    elif worker_of is not None:
        if worker_of not in image.brokers or image.node_of(worker_of) != worker_of:
            problem = f"broker {broker_id} is a worker of broker {worker_of}, which is not registered, or is a worker"
        elif broker_id in image.workers.values():
            problem = f"broker {broker_id} has workers, so it cannot be one; drain and unregister them"
        elif (shared := _shared_partition(image, broker_id, worker_of)) is not None:
            problem = (
                f"{shared} has replicas on broker {worker_of} and on its worker {broker_id}; reassign one of them "
                "before you raise num.workers"
            )
    return None if problem is None else ItemError(ErrorCode.INVALID_REQUEST, problem)


def _shared_partition(image: MetadataImage, broker_id: BrokerId, node_id: BrokerId) -> str | None:
    """Returns the name of a partition that has replicas on both the broker and the node, if there is one.

    Even a broker that is not registered can have replicas, because they stay assigned when it is unregistered.
    """
    for topic, partition in image.partitions():
        if broker_id in partition.replicas and node_id in map(image.node_of, partition.replicas):
            return f"{topic.name}-{partition.partition}"
    return None


def _missing_folder_error(image: MetadataImage, broker: BrokerRegistration) -> ItemError | None:
    """Rejects a broker with a new log folder if its previous folder holds the last copy of a partition.

    A disk may not be mounted, or the path may be wrong. If the broker were accepted, it would stop being eligible, and
    the partition would stay without a leader even after the right folder is back. For comparison, Apache Kafka does not
    start on an unformatted folder.
    """
    held = _last_copies(image, broker.broker_id)
    if held is None:
        return None
    return ItemError(
        ErrorCode.INVALID_REQUEST,
        f"the log folder of broker {broker.broker_id} is new, and the one it had before holds the last copy of "
        f"{held}. Mount that disk, or set log.dirs to that folder; if it is lost for good, start the broker "
        "once with --log-dir-lost",
    )


def _last_copies(image: MetadataImage, broker_id: BrokerId) -> str | None:
    """Describes the partitions for which only this broker has all committed records, or returns None."""
    held = [
        f"{topic.name}-{partition.partition}"
        for topic, partition in image.partitions()
        if partition.last_holders == (broker_id,)
    ]
    if not held:
        return None
    return f"{held[0]} and {len(held) - 1} more" if len(held) > 1 else held[0]


def _registration_problem(command: command_pb2.RegisterBrokerCommand) -> str | None:
    """Returns a message if the registration is malformed, otherwise None."""
    if command.broker_id < 0:
        return f"broker id {command.broker_id} is below 0"
    if len(command.incarnation_id) != _ID_LENGTH or len(command.log_dir_id) != _ID_LENGTH:
        return f"incarnation id and log dir id are {_ID_LENGTH} bytes each"
    if not 1 <= len(command.endpoints) <= ENDPOINTS_PER_BROKER_MAX:
        return f"a broker has 1 to {ENDPOINTS_PER_BROKER_MAX} endpoints"
    if len(command.rack) > NAME_LENGTH_MAX:
        return f"broker.rack is longer than {NAME_LENGTH_MAX} characters"
    names = set()
    for endpoint in command.endpoints:
        if not endpoint.name or len(endpoint.name) > NAME_LENGTH_MAX or endpoint.name in names:
            return "each endpoint has a name of its own"
        if not endpoint.host or len(endpoint.host) > NAME_LENGTH_MAX or not 0 < endpoint.port < 65536:
            return f"endpoint {endpoint.name} needs a host and a port of 1 to 65535"
        names.add(endpoint.name)
    return None


def _records_of_new_incarnation(
    image: MetadataImage,
    command: command_pb2.RegisterBrokerCommand,
    existing: BrokerRegistration | None,
) -> list[MetadataRecord]:
    """Removes the broker from every ISR, and from the ELR if its data cannot be trusted (rule 19, KIP-966)."""
    broker_id = BrokerId(command.broker_id)
    same_disk = existing is not None and existing.log_dir_id == command.log_dir_id
    clean = existing is not None and same_disk and command.previous_broker_epoch == existing.broker_epoch
    # It was killed while the machine kept running, so its logs are complete: the kernel has everything it wrote.
    intact = existing is not None and same_disk and _killed_epoch(command) == existing.broker_epoch
    without = frozenset((broker_id,))
    live = LiveBrokers.of(image).without(without)
    emptied: frozenset[BrokerId] = frozenset() if same_disk else without

    def change(partition: PartitionImage, config: TopicConfig) -> PartitionChange | None:
        holds = broker_id in partition.isr or broker_id in partition.eligible_leader_replicas
        led_last = not same_disk and partition.last_known_leader == broker_id
        if not holds and not led_last and emptied.isdisjoint(partition.replicas):
            return None
        # A partition's only replica stays eligible whatever happened to it, because there is no log to compare it with.
        is_lossy = not (clean or intact) and same_disk and len(partition.replicas) == 1
        trusted = clean or intact or is_lossy
        if (clean or intact) and broker_id not in partition.isr:
            return None
        return PartitionChange(
            partition,
            live,
            config,
            election=_online_election(config),
            isr=tuple(member for member in partition.isr if member != broker_id),
            lost=frozenset() if trusted else without,
            wiped=frozenset() if same_disk else without,
            emptied=emptied,
            is_lossy=is_lossy,
        )

    return _change_partitions(image, change)


def _killed_epoch(command: command_pb2.RegisterBrokerCommand) -> int | None:
    return command.killed_broker_epoch if command.HasField("killed_broker_epoch") else None


def _registration_record(
    command: command_pb2.RegisterBrokerCommand,
    broker_epoch: BrokerEpoch,
    *,
    fenced: bool,
    in_controlled_shutdown: bool,
    in_maintenance: bool,
) -> MetadataRecord:
    return MetadataRecord(
        register_broker=RegisterBrokerRecord(
            broker_id=command.broker_id,
            incarnation_id=command.incarnation_id,
            broker_epoch=broker_epoch,
            endpoints=command.endpoints,
            rack=command.rack,
            fenced=fenced,
            in_controlled_shutdown=in_controlled_shutdown,
            log_dir_id=command.log_dir_id,
            metadata_version=command.metadata_version,
            in_maintenance=in_maintenance,
            worker_of=_worker_of(command),
        )
    )


def _registered(image: MetadataImage, records: list[MetadataRecord], broker_epoch: BrokerEpoch) -> ControllerResult:
    result = command_pb2.RegisterBrokerResult(broker_epoch=broker_epoch, cluster_id=image.cluster_id or "")
    return ControllerResult(tuple(records), CommandResponse(register_broker=result))


def decide_fence_brokers(image: MetadataImage, command: command_pb2.FenceBrokersCommand) -> ControllerResult:
    """Fences brokers, removes them from every ISR, and elects new leaders for their partitions.

    A broker that is already fenced, or is no longer registered under the given epoch, is ignored.
    """
    fenced = []
    for entry in command.brokers:
        broker = image.brokers.get(BrokerId(entry.broker_id))
        if broker is not None and broker.broker_epoch == entry.broker_epoch and not broker.fenced:
            fenced.append(broker)
    records = _removal_records(image, frozenset(broker.broker_id for broker in fenced)) if fenced else []
    for registration in {broker.broker_id: broker for broker in fenced}.values():
        records.append(
            broker_change_record(
                registration.broker_id,
                registration.broker_epoch,
                fenced=True,
                in_controlled_shutdown=registration.in_controlled_shutdown,
            )
        )
    return ControllerResult(tuple(records), CommandResponse())


def decide_unfence_broker(image: MetadataImage, command: command_pb2.UnfenceBrokerCommand) -> ControllerResult:
    """Unfences a broker, and elects it for the leaderless partitions that it may lead without a comparison of logs."""
    broker_id = BrokerId(command.broker_id)
    broker = image.brokers.get(broker_id)
    if broker is None:
        return refused(ErrorCode.BROKER_ID_NOT_REGISTERED)
    if broker.broker_epoch != command.broker_epoch:
        return refused(ErrorCode.STALE_BROKER_EPOCH)
    if broker.in_controlled_shutdown:
        return refused(ErrorCode.INVALID_REQUEST, f"broker {broker_id} is shutting down; it has to register again")
    if not broker.fenced:
        return ControllerResult((), CommandResponse())
    live = LiveBrokers.of(image).with_active(broker_id)

    def change(partition: PartitionImage, config: TopicConfig) -> PartitionChange | None:
        if partition.leader is not None or broker_id not in partition.replicas:
            return None
        if live.must_be_compared(broker_id, partition):
            return None
        return PartitionChange(partition, live, config, election=_online_election(config))

    unfenced = broker_change_record(broker_id, broker.broker_epoch, fenced=False, in_controlled_shutdown=False)
    return ControllerResult((unfenced, *_change_partitions(image, change)), CommandResponse())


def decide_controlled_shutdown(
    image: MetadataImage, command: command_pb2.ControlledShutdownCommand
) -> ControllerResult:
    """Moves leaderships away from a broker, and removes it from ISRs, wherever another replica can lead (rule 26).

    One command changes at most `partitions_max` partitions, and is repeated for the rest. Leaderships come first,
    because their loss would hurt most if the broker ran out of time. If no other replica can take over, the broker
    leads until one catches up (`alter_partition.py`) or until it has stopped, so that the partition has a leader for
    as long as possible.
    """
    error = broker_epoch_error(image, command.broker_id, command.broker_epoch)
    if error is not None:
        return refused(error.error_code, error.message)
    broker_id = BrokerId(command.broker_id)
    broker = image.brokers[broker_id]
    records: list[MetadataRecord] = []
    remaining = 0
    if not broker.fenced:
        live = LiveBrokers.of(image).without(frozenset((broker_id,)))
        rules = TopicRules(image)
        partitions_max = command.partitions_max or image.partition_count
        for topic, partition in _in_order_of_departure(image, broker_id, partitions_max):
            changed = None
            is_irreplaceable = partition.leader == broker_id and live.active.isdisjoint(partition.last_holders)
            if len(records) < partitions_max and not is_irreplaceable:
                isr = tuple(member for member in partition.isr if member != broker_id)
                changed = PartitionChange(partition, live, rules.of(topic.name), isr=isr).build()
            if changed is not None and changed.leader is not None:
                records.append(changed.to_record())
            elif partition.leader == broker_id:
                remaining += 1
        if not broker.in_controlled_shutdown:
            records.append(
                broker_change_record(broker_id, broker.broker_epoch, fenced=False, in_controlled_shutdown=True)
            )
    result = command_pb2.ControlledShutdownResult(remaining_leaderships=remaining)
    return ControllerResult(tuple(records), CommandResponse(controlled_shutdown=result))


def _in_order_of_departure(
    image: MetadataImage, broker_id: BrokerId, partitions_max: int
) -> list[tuple[TopicImage, PartitionImage]]:
    """Returns the partitions that have this broker in their ISR. If not all fit, those that it leads come first."""
    held = [(topic, partition) for topic, partition in image.partitions() if broker_id in partition.isr]
    if len(held) > partitions_max:
        held.sort(key=lambda entry: entry[1].leader != broker_id)
    return held


def decide_set_broker_maintenance(
    image: MetadataImage, command: command_pb2.SetBrokerMaintenanceCommand
) -> ControllerResult:
    """Starts or ends the maintenance of a broker and its workers.

    During maintenance, their replicas stay in sync but give up their leaderships. A partition with no other replica in
    sync keeps its leader until there is one. Afterwards, preferred elections move the leaderships back.
    """
    broker_id = BrokerId(command.broker_id)
    broker = image.brokers.get(broker_id)
    if broker is None:
        return refused(ErrorCode.BROKER_ID_NOT_REGISTERED, f"broker {broker_id} is not registered")
    meant = [
        broker
        for broker in image.brokers.values()
        if broker_id in (broker.broker_id, broker.worker_of) and broker.in_maintenance != command.in_maintenance
    ]
    changed = [replace(broker, in_maintenance=command.in_maintenance).to_record() for broker in meant]
    if not changed or not command.in_maintenance:
        return ControllerResult(tuple(changed), CommandResponse())
    live = LiveBrokers.of(image.replay(changed, image.end_offset))
    leaders = {broker.broker_id for broker in meant}

    def change(partition: PartitionImage, config: TopicConfig) -> PartitionChange | None:
        return PartitionChange(partition, live, config) if partition.leader in leaders else None

    return ControllerResult((*changed, *_change_partitions(image, change)), CommandResponse())


def decide_unregister_broker(image: MetadataImage, command: command_pb2.UnregisterBrokerCommand) -> ControllerResult:
    """Unregisters a broker that will not return. Its replicas stay assigned until they are reassigned.

    This is rejected while it holds the last copy of a partition. That partition would stay without a leader, even if
    the broker came back.
    """
    broker_id = BrokerId(command.broker_id)
    broker = image.brokers.get(broker_id)
    if broker is None:
        return refused(ErrorCode.BROKER_ID_NOT_REGISTERED, f"broker {broker_id} is not registered")
    if not broker.fenced:
        return refused(ErrorCode.INVALID_REQUEST, f"broker {broker_id} is alive; stop it before you unregister it")
    held = _last_copies(image, broker_id)
    if held is not None:
        return refused(
            ErrorCode.INVALID_REQUEST,
            f"broker {broker_id} holds the last copy of {held}. Start it again; if it is lost for good, reassign "
            "what it holds and elect leaders uncleanly, or delete these topics, and then unregister it",
        )
    records = _removal_records(image, frozenset((broker_id,)), lost=True)
    records.append(unregister_broker_record(broker_id, broker.broker_epoch))
    return ControllerResult(tuple(records), CommandResponse())


def _removal_records(image: MetadataImage, gone: AbstractSet[BrokerId], *, lost: bool = False) -> list[MetadataRecord]:
    """Returns the records that remove brokers from every ISR and replace them as leaders.

    With `lost`, they are also removed from the ELR.
    """
    live = LiveBrokers.of(image).without(gone)

    def change(partition: PartitionImage, config: TopicConfig) -> PartitionChange | None:
        if gone.isdisjoint(partition.isr) and not (lost and any(map(partition.is_holder, gone))):
            return None
        return PartitionChange(
            partition,
            live,
            config,
            election=_online_election(config),
            isr=tuple(member for member in partition.isr if member not in gone),
            lost=gone if lost else frozenset(),
            wiped=gone if lost else frozenset(),
        )

    return _change_partitions(image, change)


def _change_partitions(
    image: MetadataImage, change: Callable[[PartitionImage, TopicConfig], PartitionChange | None]
) -> list[MetadataRecord]:
    rules = TopicRules(image)
    records = []
    for topic in image.topics.values():
        config = rules.of(topic.name)
        for partition in topic.partitions:
            wanted = change(partition, config)
            changed = None if wanted is None else wanted.build()
            if changed is not None:
                records.append(changed.to_record())
    return records


def _online_election(config: TopicConfig) -> Election:
    return Election.UNCLEAN if config.unclean_leader_election_enable else Election.ONLINE
