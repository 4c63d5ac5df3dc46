"""The active controller's comparison of logs, over a `MetadataCluster` and with a time of its own."""

from collections.abc import Mapping, Sequence

from harness.fake_clock import FakeClock
from harness.metadata_cluster import MetadataCluster
from klamm.controller.elections.leaderless import TIMEOUT_MS
from klamm.controller.elections.unclean_recovery import UncleanRecovery
from klamm.node.problems import Problems
from klamm.proto import command_pb2 as pb
from klamm.proto.controller_pb2 import BrokerHeartbeat
from klamm.proto.errors import ErrorCode


def log_of(
    end: int, epochs: Mapping[int, int] | None = None, *, hw: int = 0, start: int = 0, gaps: int = 0
) -> pb.ReplicaLog:
    """A log up to `end`. `epochs` has the start offset of each; by default all records are of epoch 0."""
    epochs = ({0: start} if end else {}) if epochs is None else epochs
    return pb.ReplicaLog(
        epochs=list(epochs),
        epoch_start_offsets=list(epochs.values()),
        log_start_offset=start,
        log_end_offset=end,
        high_watermark=max(hw, start),
        gaps_end_offset=gaps,
    )


class ComparedLogs:
    """Stands for the heartbeats of the brokers, and for the task that proposes elections."""

    def __init__(self, cluster: MetadataCluster) -> None:
        self.cluster = cluster
        self.problems = Problems(FakeClock())
        self.recovery = UncleanRecovery(self.problems)
        self.now_ms = 0
        self.starting: set[int] = set()  # brokers that are fenced and have a session
        self.lost_power: set[int] = set()  # brokers whose processes have started uncleanly
        self.commands: list[str] = []  # the kinds of those that were proposed
        self._probes: dict[int, tuple[Sequence[int], Sequence[int]]] = {}

    def answer(
        self, logs: Mapping[int, pb.ReplicaLog], *, failed: Sequence[int] = (), damaged: Sequence[int] = ()
    ) -> None:
        """Each of these brokers describes that log for all its partitions without a leader."""
        for broker_id, log in logs.items():
            heartbeat = self._heartbeat(broker_id)
            for _, each in self.cluster.image.partitions():
                if each.leader is None and broker_id in each.replicas:
                    heartbeat.leaderless_logs.add(
                        topic_id=each.topic_id.bytes,
                        partition=each.partition,
                        leader_epoch=each.leader_epoch,
                        log=log,
                        failed=broker_id in failed,
                        damaged=broker_id in damaged,
                    )
            self.recovery.heartbeat(heartbeat)
        self.wait(0)

    def probed(self, broker_id: int, *, reachable: Sequence[int], unreachable: Sequence[int]) -> None:
        """A broker tells whom it can reach."""
        self._probes[broker_id] = (reachable, unreachable)
        self.recovery.heartbeat(self._heartbeat(broker_id))
        self.wait(0)

    def wait(self, wait_ms: int) -> None:
        """Lets time pass, and carries out the commands that are due then."""
        self.now_ms += wait_ms
        self.recovery.image_changed(self.cluster.image)
        while (command := self.recovery.next_command(self.now_ms, self._is_alive)) is not None:
            kind = str(command.WhichOneof("command"))
            self.commands.append(kind)
            self.cluster.run(**{kind: getattr(command, kind)})
            self.recovery.image_changed(self.cluster.image)
            self.recovery.command_ended(self.now_ms)

    def elect_uncleanly(self, topic: str, *, leader: int | None = None) -> ErrorCode:
        """An operator asks for an unclean election of the topic's first partition."""
        self.recovery.image_changed(self.cluster.image)
        named = [pb.TopicPartitionReference(topic=topic)]
        command = pb.ElectLeadersCommand(election_type=pb.ELECTION_UNCLEAN, partitions=named, leader=leader)
        command.best_logs.CopyFrom(self.recovery.best_logs(command))
        response = self.cluster.run(elect_leaders=command).response
        self.wait(0)
        return ErrorCode.of(response.error_code or response.elect_leaders.partitions[0].error_code)

    def _heartbeat(self, broker_id: int) -> BrokerHeartbeat:
        self.recovery.image_changed(self.cluster.image)
        reachable, unreachable = self._probes.get(broker_id, ((), ()))
        return BrokerHeartbeat(
            broker_id=broker_id,
            broker_epoch=self.cluster.epoch(broker_id),
            unclean_start=broker_id in self.lost_power,
            reachable_brokers=reachable,
            unreachable_brokers=unreachable,
        )

    def _is_alive(self, broker_id: int) -> bool:
        return broker_id in self.starting or any(
            each.broker_id == broker_id and not each.fenced for each in self.cluster.image.brokers.values()
        )


def compare_logs(cluster: MetadataCluster, log_ends: Mapping[int, int]) -> None:
    """These brokers have logs of one history up to these offsets, and no other one answers in time."""
    compared = ComparedLogs(cluster)
    compared.answer({broker_id: log_of(end) for broker_id, end in log_ends.items()})
    compared.wait(TIMEOUT_MS)
