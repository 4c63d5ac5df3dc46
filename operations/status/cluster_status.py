"""The state of a cluster as plain values: nodes, quorum, brokers, and topics with problems. For tables and `--json`.

`remote.py` asks any cluster for it. `deploy/machine/local_status.py` does so for one on this machine, where the
processes are known too. Both build it from the nodes' responses with the functions here.
"""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import TYPE_CHECKING, Any, Final, Self

from ...base.units import size_text
from ...base.wording import time_span
from ...client.structs import DISK_STATES, BucketInfo, HiddenTopics, ProblemList
from ...proto.errors import KafkaError
from ...proto.links import LinkMap, Node
from ...proto.severity import Severity
from .health import is_under_replicated
from .problems import Finding, fault_findings, note_findings, subject_of

if TYPE_CHECKING:
    from ...proto.broker_pb2 import BrokerDescription, DescribeClusterResponse, MetadataResponse, TopicDescription
    from ...proto.controller_pb2 import DescribeQuorumResponse, QuorumNode

BROKER: Final = "broker"
CONTROLLER: Final = "controller"
RUNNING: Final = "running"
DOWN: Final = "down"
UNREACHABLE: Final = "unreachable"
SHUTTING_DOWN: Final = "shutting down"
_TEST_CLUSTER: Final = "this is a test cluster: tests may inject faults and move time. Keep no real data in it"
_NO_PERMISSION: Final = "you need Describe on the cluster to see its controllers and what its nodes report"
_DOWN_PAGE: Final = "docs/operations/troubleshooting.md#the-whole-cluster-is-down"
_WHY_UNREACHABLE: Final = {"node_stalls": "it stalls", "few_descriptors": "it lacks file descriptors"}
_UNKNOWN: Final = "unknown"
_POLL_SECONDS: Final = 0.5
_NOTHING_REPORTED: Final = ProblemList()
_NOTHING_HIDDEN: Final = HiddenTopics()


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """The state of a node's process, and of the node in the cluster if that is known. Its pid and its files are known
    only on this machine.
    """

    node: str
    role: str
    node_id: int
    pid: int | None
    address: str | None  # None for a controller that listens only on a Unix socket, as in a local cluster
    data_folder: str | None
    log: str | None
    process: str  # running, paused, cut off, down; on other machines running, shutting down, unreachable
    lag: int | None = None  # controllers: the number of Raft entries behind the leader
    is_leader: bool = False  # controllers: True for the active one
    voter: bool | None = None  # controllers: False if it lost its vote with its data, None if it does not respond
    fenced: bool | None = None  # brokers: None if it is not registered or no broker responds
    broker_epoch: int | None = None
    disk: str | None = None  # brokers: "ok", "nearly full" or "full"; None if it is unknown
    kafka_address: str | None = None  # brokers: the address for Kafka clients; `address` is for gRPC
    in_maintenance: bool = False  # brokers: they get no leaderships
    has_lost_controller: bool = False  # it runs, but has no contact with an active controller
    version: str | None = None  # of Klamm; None if the node has not been heard from

    @property
    def state(self) -> str:
        """The state in some words."""
        if self.process != RUNNING:
            return self.process
        if self.role == CONTROLLER:
            return "running, leader" if self.is_leader else "running"
        state = "running, fenced" if self.fenced else "running"
        if self.in_maintenance:
            state += ", in maintenance"
        return state if self.disk in (None, "ok") else f"{state}, disk {self.disk}"

    def with_registration(self, broker: BrokerDescription) -> Self:
        """Adds what the metadata says about this broker."""
        return replace(
            self,
            fenced=broker.fenced,
            broker_epoch=broker.broker_epoch,
            disk=DISK_STATES.get(broker.disk.state),
            in_maintenance=broker.in_maintenance,
        )

    def with_session(self, quorum: DescribeQuorumResponse | None, brokers: Sequence[DescribeClusterResponse]) -> Self:
        """Adds what a broker's metadata cannot tell once it has stopped coming: the controllers may have fenced it.

        :param brokers: the responses of all brokers, which the registration was taken from
        """
        is_fenced_since = (
            quorum is not None
            and self.node_id in quorum.fenced_brokers
            and all(broker.metadata_end_offset < quorum.metadata_end_offset for broker in brokers)
        )
        return replace(
            self,
            fenced=is_fenced_since or self.fenced,
            has_lost_controller=any(
                broker.has_lost_controller for broker in brokers if broker.broker_id == self.node_id
            ),
        )

    def with_version(self, links: LinkMap) -> Self:
        """Adds the version that the node has told the others, so that it is known even if clients cannot ask it."""
        report = links.report_of(Node(self.role == CONTROLLER, self.node_id))
        return self if report is None else replace(self, version=report.version or None)

    def with_raft_state(self, node: QuorumNode) -> Self:
        """Adds what the quorum says about this controller."""
        return replace(self, lag=node.lag if node.lag >= 0 else None, is_leader=node.is_leader)

    def with_raft_contact(self, quorum: DescribeQuorumResponse | None, own: DescribeQuorumResponse | None) -> Self:
        """Adds whether this controller and the active one have lost each other. `own` is this controller's response."""
        if quorum is None or not self.voter:
            return self
        is_unreached = quorum.controller_id == quorum.active_controller_id and any(
            node.controller_id == self.node_id and not node.reachable for node in quorum.nodes
        )
        knows_no_leader = (
            own is not None and own.controller_epoch == quorum.controller_epoch and own.active_controller_id < 0
        )
        return replace(self, has_lost_controller=is_unreached or knows_no_leader)


@dataclass(frozen=True, slots=True)
class TopicStatus:
    """The partitions of a topic that lack replicas or a leader."""

    topic: str
    partitions: int
    under_replicated: tuple[int, ...]
    offline: tuple[int, ...]
    is_copy: bool = False
    under_min_isr: tuple[int, ...] = ()  # they have a leader, which refuses writes with acks=all


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """The content of `klamm status`."""

    cluster_id: str | None
    bootstrap_servers: str
    controller_epoch: int | None
    active_controller: str | None
    nodes: tuple[NodeStatus, ...]
    topics: tuple[TopicStatus, ...] | None  # None: no broker responds
    kafka_bootstrap_servers: str = ""  # empty for a cluster without Kafka listeners
    reported: ProblemList = _NOTHING_REPORTED
    is_test_cluster: bool = False
    registries: tuple[NodeStatus, ...] = ()  # the schema registry of a cluster on this machine; `address` is a URL
    registry_problems: Mapping[str, Severity] = field(default_factory=dict)  # why instances cannot serve
    registry_warnings: Mapping[str, str] = field(default_factory=dict)  # of instances that serve, with their pages
    bucket: BucketInfo | None = None
    observers: tuple[int, ...] = ()  # the controllers that run, but were not added to the quorum or were removed
    may_describe_cluster: bool = True  # if not, the controllers and the reported problems are unknown
    hidden_topics: HiddenTopics = _NOTHING_HIDDEN  # these are not in `topics`

    @property
    def nodes_down(self) -> tuple[NodeStatus, ...]:
        """The nodes that are not running."""
        return tuple(node for node in self.nodes if node.process == DOWN)

    @property
    def healthy(self) -> bool:
        """True if all nodes run and hear an active controller, all controllers vote, all brokers are unfenced
        and have space on their disks, all partitions have all of their replicas, and no node reports a fault.
        """
        return not self.problems

    @property
    def problems(self) -> list[str]:
        """The reasons why the cluster is not healthy."""
        return [fault.message for fault in self.faults]

    @property
    def faults(self) -> list[Finding]:
        """The same reasons, each with its severity.

        No node can report that it is dead. So those faults get their severities here, and deploy/samples/alerts.yml
        has a rule with the same severity for each.
        """
        nodes = (*self.nodes, *self.registries)
        faults = [Finding(self._absence(node)) for node in nodes if node.process != RUNNING]
        faults += [Finding(problem, severity) for problem, severity in self.registry_problems.items()]
        if self.active_controller is None:
            no_controller = Finding("there is no active controller", Severity.CRITICAL, _DOWN_PAGE)
            faults.append(no_controller if self.may_describe_cluster else Finding(_NO_PERMISSION))
        if self.topics is None:
            faults.append(Finding("no broker responds", Severity.CRITICAL, _DOWN_PAGE))
        else:
            faults += map(Finding, self._problems_of_running_nodes())
            faults += self._faults_of_topics(self.topics)
        return [*faults, *fault_findings(self.reported)]

    def _problems_of_running_nodes(self) -> list[str]:
        running = [node for node in self.nodes if node.process == RUNNING]
        controllers = [node for node in running if node.role == CONTROLLER]
        problems = [f"{node.node} does not respond" for node in controllers if node.voter is None]
        problems += [
            f"{node.node} does not vote: it is still catching up, or it lost its data (see `{_readmit_command(node)}`)"
            for node in controllers
            if node.voter is False
        ]
        problems += [
            f"{CONTROLLER}-{number} runs, but is not in the quorum: run `klamm controller add {number}`, or stop it"
            for number in self.observers
        ]
        if self.active_controller is not None:
            problems += [
                f"{node.node} does not hear from the active controller, {self.active_controller}"
                for node in running
                if node.has_lost_controller
            ]
        problems += [f"{node.node} is fenced" for node in running if node.fenced]
        problems += [
            f"{node.node} is not registered with the controllers"
            for node in running
            if node.fenced is None and node.role != CONTROLLER
        ]
        return problems

    def _faults_of_topics(self, topics: Sequence[TopicStatus]) -> list[Finding]:
        hidden = self.hidden_topics
        total = hidden.total + len(topics)
        offline = hidden.offline + sum(bool(topic.offline) for topic in topics)
        under_min_isr = hidden.under_min_isr + sum(bool(topic.under_min_isr) for topic in topics)
        under_replicated = hidden.under_replicated + sum(bool(topic.under_replicated) for topic in topics)
        counts = (
            (offline, "partitions without a leader", Severity.CRITICAL),
            (under_min_isr, "partitions that refuse writes with acks=all", Severity.CRITICAL),
            (under_replicated, "under-replicated partitions", Severity.WARNING),
        )
        return [
            Finding(f"{count} of {total} topics have {what}", severity) for count, what, severity in counts if count
        ]

    def _absence(self, node: NodeStatus) -> str:
        """Describes a node that does not seem to run.

        A controller that has lost its data talks to no other, so it looks as if it had stopped. If the broker with its
        number is gone as well, their common process has probably stopped.
        """
        problem = f"{node.node} is {node.process}"
        if node.process == UNREACHABLE:
            for notice in self.reported.notices:
                if notice.kind in _WHY_UNREACHABLE and subject_of(notice) == node.node:
                    return f"{problem}, because {_WHY_UNREACHABLE[notice.kind]}"
        is_broker_gone = any(
            other.role == BROKER and other.node_id == node.node_id and other.process != RUNNING for other in self.nodes
        )
        if node.role == CONTROLLER and node.process == UNREACHABLE and not is_broker_gone:
            return (
                f"{problem}: it may have stopped or refused to start, and its log says why. If it has lost its data, "
                "the log says how to `readmit` it"
            )
        return problem

    @property
    def notes(self) -> list[str]:
        """Returns remarks that are not faults, such as records that were set aside, and the latest repairs."""
        return [notice.message for notice in self.notices]

    @property
    def notices(self) -> list[Finding]:
        """The same remarks, each with its severity."""
        notes = [_TEST_CLUSTER] if self.is_test_cluster else []
        if copies := [topic.topic for topic in self.topics or () if topic.is_copy]:
            names = ", ".join(copies[:10]) + (f" and {len(copies) - 10} more" if copies[10:] else "")
            notes.append(f"these topics are copies, and read-only until `klamm migrate promote`: {names}")
        now_ms = time.time_ns() // 1_000_000
        return [
            *(Finding(note, Severity.INFO) for note in notes),
            *(Finding(warning, Severity.WARNING, page) for warning, page in self.registry_warnings.items()),
            *note_findings(self.reported, now_ms),
        ]

    @property
    def severity(self) -> Severity | None:
        """The severity of the most urgent fault or notice, or None if there is none."""
        severities = (finding.severity for finding in (*self.faults, *self.notices))
        return min(severities, key=lambda severity: severity.rank, default=None)

    def to_json(self) -> dict[str, Any]:
        """Returns plain values for JSON."""
        return {
            **asdict(self),
            "hidden_topics": self.hidden_topics._asdict(),
            "registry_problems": list(self.registry_problems),
            "healthy": self.healthy,
            "problems": self.problems,
            "notes": self.notes,
            "severity": self.severity,
            "findings": [
                *({**fault._asdict(), "is_fault": True} for fault in self.faults),
                *({**notice._asdict(), "is_fault": False} for notice in self.notices),
            ],
        }


def cluster_status(
    nodes: Iterable[NodeStatus],
    quorum: DescribeQuorumResponse | None,
    metadata: MetadataResponse | None,
    *,
    cluster_id: str,
    bootstrap_servers: str,
    kafka_bootstrap_servers: str,
    reported: ProblemList = _NOTHING_REPORTED,
    is_test_cluster: bool = False,
    bucket: BucketInfo | None = None,
    observers: Iterable[int] = (),
    may_describe_cluster: bool = True,
    hidden_topics: HiddenTopics = _NOTHING_HIDDEN,
) -> ClusterStatus:
    """Builds the status from the newest responses. None means that no controller, or no broker, has responded."""
    topics = None if metadata is None else sorted(metadata.topics, key=lambda topic: topic.name)
    return ClusterStatus(
        cluster_id=cluster_id or None,
        bootstrap_servers=bootstrap_servers,
        controller_epoch=None if quorum is None else quorum.controller_epoch,
        active_controller=active_controller(quorum),
        nodes=tuple(nodes),
        topics=None if topics is None else tuple(map(_topic, topics)),
        kafka_bootstrap_servers=kafka_bootstrap_servers,
        reported=reported,
        is_test_cluster=is_test_cluster,
        bucket=bucket,
        observers=tuple(observers),
        may_describe_cluster=may_describe_cluster,
        hidden_topics=hidden_topics,
    )


def version_line(nodes: Iterable[NodeStatus]) -> str | None:
    """Says which version of Klamm the running nodes have, and names them if they differ. None if none is known."""
    names: dict[str, list[str]] = {}
    for node in nodes:
        if node.process == RUNNING:
            names.setdefault(node.version or _UNKNOWN, []).append(node.node)
    unknown = names.pop(_UNKNOWN, [])
    if not names:
        return None
    if len(names) == 1:
        line = next(iter(names))
    else:
        line = "; ".join(f"{version} on {', '.join(named)}" for version, named in sorted(names.items()))
    return f"{line} (not known for {', '.join(unknown)})" if unknown else line


def bucket_line(bucket: BucketInfo) -> str:
    """Says where the bucket is, how much it holds, and how old its newest restore point is."""
    age_ms = bucket.restorable_age_ms
    state = (
        "the age of its newest restore point is unknown"
        if age_ms is None
        else f"its newest restore point is {time_span(age_ms)} old"
    )
    return f"{bucket.url} holds {size_text(bucket.size_bytes)} of partitions; {state}"


def newest_quorum(responses: Iterable[DescribeQuorumResponse]) -> DescribeQuorumResponse | None:
    """Returns the response with the newest epoch: that of the active controller, or else of one that knows it."""
    return max(
        responses,
        key=lambda response: (
            response.controller_epoch,
            response.controller_id == response.active_controller_id,
            response.active_controller_id >= 0,
        ),
        default=None,
    )


def active_controller(quorum: DescribeQuorumResponse | None) -> str | None:
    """Returns the name of the active controller, or None if there is none."""
    if quorum is None or quorum.active_controller_id < 0:
        return None
    return f"{CONTROLLER}-{quorum.active_controller_id}"


def wait_until_healthy(
    read_status: Callable[[], ClusterStatus], timeout_s: float, on_waiting: Callable[[list[str]], None]
) -> ClusterStatus:
    """Returns the first healthy status, or the last one when the time is over.

    :param on_waiting: called with the problems whenever they change
    :raises KafkaError: the status cannot be read, and the time is over or waiting cannot help
    """
    deadline = time.monotonic() + timeout_s
    reported: list[str] = []
    while True:
        try:
            status = read_status()
        except KafkaError as error:
            if not error.retriable or time.monotonic() + _POLL_SECONDS > deadline:
                raise
            problems = [str(error)]
        else:
            problems = status.problems
            if not problems or time.monotonic() + _POLL_SECONDS > deadline:
                return status
        if problems != reported:
            on_waiting(problems)
            reported = problems
        time.sleep(_POLL_SECONDS)


def _readmit_command(controller: NodeStatus) -> str:
    """Returns the command to suggest for readmitting a controller.

    Only the clusters of `klamm up` have commands for single controllers.
    """
    return "klamm node format readmit --help" if controller.data_folder is None else "klamm controller readmit"


def _topic(topic: TopicDescription) -> TopicStatus:
    return TopicStatus(
        topic=topic.name,
        partitions=len(topic.partitions),
        under_replicated=tuple(p.partition for p in topic.partitions if is_under_replicated(p)),
        offline=tuple(p.partition for p in topic.partitions if p.leader_id < 0),
        is_copy=topic.is_copy,
        under_min_isr=tuple(sorted(topic.under_min_isr)),
    )
