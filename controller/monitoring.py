"""The controller's metrics, with the names that dashboards for Kafka use.

Only the active controller reports cluster-wide metrics, because dashboards add up all nodes.
"""

import time
from collections.abc import Iterator
from typing import Final

from ..node.monitoring.metrics import Family, Kind, Sample, counter, gauge, label
from ..node.monitoring.problem_metrics import problem_families
from ..proto.identifiers import GRPC_LISTENER, KAFKA_LISTENER, NONE_ID
from ..proto.problems_pb2 import ProblemKind
from .active_controller import ActiveController
from .problems import forget_removed
from .raft.contract import RaftRole
from .raft.node import RaftNode
from .raft.transport import GrpcRaftTransport
from .state_machine import MetadataStateMachine

_STATES: Final = {  # Kafka's words
    RaftRole.LEADER: "leader",
    RaftRole.FOLLOWER: "follower",
    RaftRole.CANDIDATE: "candidate",
    RaftRole.NON_VOTER: "observer",
}
_RAFT: Final = "kafka_server_raftmetrics_"
_CHANNEL: Final = "kafka_server_raftchannelmetrics_"
_PERIOD_S: Final = 1.0


class ControllerMetrics:
    """Reads the components of a controller when somebody asks."""

    def __init__(
        self,
        *,
        controller: ActiveController,
        raft: RaftNode,
        transport: GrpcRaftTransport,
        machine: MetadataStateMachine,
    ) -> None:
        self._controller = controller
        self._raft = raft
        self._transport = transport
        self._machine = machine
        self._unclean_elections = 0
        self._rate = 0.0
        self._measured_s = time.monotonic()
        self._measured_index = 0

    def elected_uncleanly(self, partitions: int) -> None:
        """Counts and reports them, if this is the active controller."""
        if not self._controller.is_active:
            return
        self._unclean_elections += partitions
        message = (
            "An unclean election has chosen leaders that may lack acknowledged records. Check what your programs have "
            f"lost, and look for records that were set aside. Partitions: {partitions}."
        )
        self._controller.problems.report(ProblemKind.UNCLEAN_ELECTION, message)

    def families(self) -> Iterator[Family]:
        yield gauge(
            "kafka_controller_kafkacontroller_activecontrollercount",
            "1 for the active controller.",
            int(self._controller.is_active),
        )
        yield counter(
            "kafka_controller_controllerstats_uncleanleaderelections_total",
            "Elections of leaders that may lack committed records.",
            self._unclean_elections,
        )
        yield from self._quorum()
        yield gauge(
            "klamm_controller_needed",
            "1 while another controller is away, and the quorum would lose its majority without this one.",
            int(self._is_needed()),
        )
        yield gauge(
            "klamm_controller_catching_up",
            "1 while this controller was readmitted, and has no vote yet.",
            int(self._is_catching_up()),
        )
        forget_removed(self._controller.problems, self._machine.image)
        yield from problem_families("controller", self._controller.problems)
        if self._controller.is_active:
            yield self._caught_up()
            yield from self._cluster()

    def _is_needed(self) -> bool:
        raft = self._raft
        reachable = sum(raft.is_reachable(voter) for voter in raft.voters)
        majority = len(raft.voters) // 2 + 1
        return raft.is_voter and reachable == majority and reachable < len(raft.voters)

    def _is_catching_up(self) -> bool:
        raft = self._raft
        return raft.is_formatted and not raft.is_voter and not raft.is_observer

    def _quorum(self) -> Iterator[Family]:
        raft = self._raft
        role = raft.role
        leader_id = NONE_ID if raft.leader_id is None else raft.leader_id
        latencies = self._controller.commit_seconds
        appended = self._append_rate()
        leads = role is RaftRole.LEADER
        yield gauge(f"{_RAFT}current_state", "1, with the role.", Sample(1, label("current_state", _STATES[role])))
        yield gauge(f"{_RAFT}current_leader", "The id of the leader, or -1.", leader_id)
        yield gauge(f"{_RAFT}current_epoch", "The Raft term.", raft.term)
        vote = NONE_ID if raft.voted_for is None else raft.voted_for
        yield gauge(f"{_RAFT}current_vote", "For whom the controller has voted in this term, or -1.", vote)
        yield gauge(f"{_RAFT}high_watermark", "The last committed entry of the Raft log.", raft.commit_index)
        yield gauge(f"{_RAFT}log_end_offset", "The last entry of the Raft log.", raft.last_index)
        yield gauge(
            f"{_RAFT}commit_latency_avg",
            "How long the last commands took to be committed, in milliseconds. 0 except for the active controller.",
            1000 * sum(latencies) / len(latencies) if leads and latencies else 0.0,
        )
        yield gauge(f"{_RAFT}append_records_rate", "Entries that a leader adds per second.", appended if leads else 0.0)
        yield gauge(
            f"{_RAFT}fetch_records_rate", "Entries that a follower gets per second.", 0.0 if leads else appended
        )
        sent = self._transport.sent
        received = self._transport.received
        yield counter(f"{_CHANNEL}request_total", "Messages to other controllers.", sent.messages)
        yield counter(f"{_CHANNEL}response_total", "Messages from other controllers.", received.messages)
        yield counter(f"{_CHANNEL}outgoing_byte_total", "Bytes to other controllers.", sent.size_bytes)
        yield counter(f"{_CHANNEL}incoming_byte_total", "Bytes from other controllers.", received.size_bytes)

    def _caught_up(self) -> Family:
        """Returns the metric for the time since each voter last caught up.

        A voter that has not caught up since this controller became active has no sample.
        """
        raft = self._raft
        times_ms = {node_id: ms for node_id in raft.voters if (ms := raft.times_of(node_id)[1]) is not None}
        now_ms = max(times_ms.values(), default=0)  # that of the leader
        samples = (Sample((now_ms - ms) / 1000, label("voter", node_id)) for node_id, ms in times_ms.items())
        return gauge("klamm_voter_behind_seconds", "How long ago a controller had the whole Raft log.", *samples)

    def _append_rate(self) -> float:
        """Returns the entries per second since the last call, but over at least a second."""
        now_s = time.monotonic()
        index = self._raft.last_index
        if now_s - self._measured_s >= _PERIOD_S:
            self._rate = max(0, index - self._measured_index) / (now_s - self._measured_s)
            self._measured_s = now_s
            self._measured_index = index
        return self._rate

    def _cluster(self) -> Iterator[Family]:
        image = self._machine.image
        prefix = "kafka_controller_kafkacontroller_"
        yield gauge(f"{prefix}globaltopiccount", "Topics.", len(image.topics))
        yield gauge(f"{prefix}globalpartitioncount", "Partitions.", image.partition_count)
        yield gauge(
            f"{prefix}offlinepartitionscount",
            "Partitions without a leader.",
            sum(partition.leader is None for _, partition in image.partitions()),
        )
        yield gauge(
            f"{prefix}preferredreplicaimbalancecount",
            "Partitions whose first replica does not lead.",
            sum(partition.leader != partition.replicas[0] for _, partition in image.partitions()),
        )
        fenced = sum(broker.fenced for broker in image.brokers.values())
        yield gauge(f"{prefix}fencedbrokercount", "Registered brokers that do not serve.", fenced)
        yield gauge(f"{prefix}activebrokercount", "Registered brokers that serve.", len(image.brokers) - fenced)
        # From here on the names are those of kafka_exporter.
        yield gauge("kafka_brokers", "Registered brokers that serve.", len(image.brokers) - fenced)
        yield gauge(
            "kafka_broker_info",
            "1, with the address for clients.",
            *(
                Sample(1, f"{label('id', broker.broker_id)},{label('address', address)}")
                for broker in image.brokers.values()
                if (address := broker.endpoints.get(KAFKA_LISTENER) or broker.endpoints.get(GRPC_LISTENER))
            ),
        )
        yield Family(
            "kafka_topic_partitions",
            Kind.GAUGE,
            "Partitions of the topic.",
            (Sample(len(topic.partitions), label("topic", topic.name)) for topic in tuple(image.topics.values())),
        )
