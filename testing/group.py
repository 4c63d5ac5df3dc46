"""A consumer group of a test: waits until it has read everything or has settled, and disturbs it."""

from __future__ import annotations  # noqa: TID251 - `inspect.signature` would miss the types that are imported late

from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, Final, override

from ..deploy.machine.errors import ClusterStateError
from ..deploy.machine.polling import pause, poll
from ..proto.errors import GroupIdNotFoundError
from ..proto.identifiers import TopicPartition
from .kit_client import KitClient
from .leaders import move_leader
from .topic import described
from .waiting import WAIT_SECONDS_MAX, NotYet, Twin, awaitable, monotonic, wait_for

if TYPE_CHECKING:
    from ..client.structs import GroupDescription, MemberDescription

_OFFSETS_TOPIC: Final = "__consumer_offsets"
_PARTITIONS_SHOWN_MAX: Final = 8
_READ_COMMITTED: Final = 1
_POSITIONS_SECONDS_MAX: Final = 1.0
_REST_SECONDS_MAX: Final = 0.5
_COMMIT_GAP_SECONDS: Final = 0.025


class Group:
    """A consumer group, which need not exist yet. `klamm.group(name)` returns it.

    Example:

        from klamm.client import Consumer

        def test_the_consumer_commits(klamm):
            klamm.topic("parcels", partitions=1).seed(["lamp"])
            with Consumer("parcels", group_id="post") as post:
                next(post)
            klamm.group("post").wait_caught_up("parcels")
            assert klamm.group("post").committed() == {("parcels", 0): 1}
    """

    def __init__(self, client: KitClient, name: str) -> None:
        if not isinstance(name, str) or not name:
            raise ValueError(f"a group needs a name, the `group.id` of its consumers, not {name!r}")
        self._client = client
        self.name = name

    @override
    def __repr__(self) -> str:
        return f"<Group {self.name}>"

    def members(self) -> list[MemberDescription]:
        """Returns the members, each with its `client_id` and its `assignment`.

        :raises WaitTimeoutError: the group's coordinator did not answer within 30 seconds
        """
        group = wait_for(self._described, f"the coordinator of group {self.name!r}")
        return list(group.members) if group else []

    def committed(self) -> dict[TopicPartition, int]:
        """Returns the committed offsets, such as `{("orders", 0): 17}`.

        :raises WaitTimeoutError: the group's coordinator did not answer within 30 seconds
        """
        return wait_for(self._committed, f"the coordinator of group {self.name!r}")

    def wait_caught_up(
        self, *topics: str, partitions: Collection[int] | None = None, timeout_s: float = WAIT_SECONDS_MAX
    ) -> None:
        """Waits until the group has committed every record of its topics.

        Markers at the end of a log need no commit, nor do aborted records if the consumers skip them. While a
        transaction is open there, the group is not caught up.

        :param topics: the names of the topics; by default, all that the group reads. Name them if the program also
            subscribes to a topic in which it never commits, such as a changelog.
        :param partitions: the numbers of the partitions, for consumers that use `assign()` and read only some
        :param timeout_s: how long to wait, in seconds
        :raises WaitTimeoutError: the group is still behind; the message names the partitions, and the group's state
        :raises ProgramError: a program of `Kit.run` has crashed, and is not started again
        :raises TypeError: one of the `topics` is not a name
        """
        __tracebackhide__ = True
        if not all(isinstance(topic, str) for topic in topics):
            raise TypeError(f'wait_caught_up takes names of topics, as in ("orders", timeout_s=5), not {topics!r}')
        last_commit = _LastCommit()
        commits = _Commits(self._client)

        def look() -> NotYet | None:
            # The offsets are read before the logs: a program that writes to a topic it reads does so before it commits.
            group = self._described()
            committed = self._committed()
            names = set(topics) or self._topics_read(group, committed)
            chosen = [
                partition
                for partition in self._partitions_of(names)
                if partitions is None or partition.partition in partitions
            ]
            lagging = {
                partition: reason
                for partition in chosen
                if (reason := self._behind(partition, committed.get(partition))) is not None
            }
            behind = [f"{partition}: {reason}{_unassigned(group, partition)}" for partition, reason in lagging.items()]
            required = topics if chosen else sorted(names)
            behind += [f"there is no topic {name!r}" for name in required if described(self._client, name) is None]
            missing = set(partitions or ()) - {partition.partition for partition in chosen} if names else ()
            behind += [f"there is no partition {number!r}" for number in missing]
            # Any group is caught up with an empty topic, so that alone must not hide a mistyped name.
            if chosen and not behind and (group or committed or self._client.requests(group=self.name)):
                return None
            if len(behind) > _PARTITIONS_SHOWN_MAX:
                behind[_PARTITIONS_SHOWN_MAX:] = [f"{len(behind) - _PARTITIONS_SHOWN_MAX} more partitions"]
            advice = [] if topics else _advice_on_inputs(names, {partition.topic for partition in lagging}, committed)
            return NotYet("; ".join((*behind, self._state(group), last_commit.describe(committed), *advice)))

        self._client.waits.wait_for(look, f"group {self.name!r} to catch up", timeout_s, commits.await_next)

    def wait_stable(
        self, members: int | None = None, *, timeout_s: float = WAIT_SECONDS_MAX
    ) -> list[MemberDescription]:
        """Waits until the group has its members and no rebalance is going on. Returns the members.

        :param members: the exact number of members to wait for; by default, any number but 0
        :param timeout_s: how long to wait, in seconds
        :raises WaitTimeoutError: the group did not settle; the message names its state and its members
        :raises ProgramError: a program of `Kit.run` has crashed, and is not started again
        """
        __tracebackhide__ = True

        def look() -> list[MemberDescription] | NotYet:
            group = self._described()
            present = list(group.members) if group else []
            if members == 0 and not present:
                return []
            if group is not None and group.state == "Stable" and present and members in (None, len(present)):
                return present
            shown = (f"{member.client_id} has [{', '.join(map(str, member.assignment))}]" for member in present)
            return NotYet("; ".join((self._state(group), *shown)))

        count = "" if members is None else f" with {_members(members)}"
        stable_members = self._client.waits.wait_for(look, f"group {self.name!r} to be stable{count}", timeout_s)
        # A consumer that resets to "latest" would miss what the test seeds before it has looked up the end. One that is
        # not being polled never does, so this is not worth a timeout.
        poll(
            lambda: self._have_positions(stable_members), deadline=monotonic() + min(timeout_s, _POSITIONS_SECONDS_MAX)
        )
        return stable_members

    def coordinator(self, *, timeout_s: float = WAIT_SECONDS_MAX) -> int:
        """Returns the id of the broker that coordinates the group. If that broker is down, it waits for the next one.

        :param timeout_s: how long to wait, in seconds
        :raises WaitTimeoutError: no running broker became the coordinator in time
        """
        __tracebackhide__ = True
        cluster = self._client.cluster

        def look() -> int | NotYet:
            port = self._client.coordinator_port(self.name)
            [broker] = [spec.node_id for spec in cluster.layout.brokers if spec.port == port]
            return broker if cluster.is_running(broker) else NotYet(f"broker {broker} does not run")

        return wait_for(look, f"the coordinator of group {self.name!r}", timeout_s)

    def move_coordinator(self, *, to: int | None = None, timeout_s: float = WAIT_SECONDS_MAX) -> int:
        """Lets another broker coordinate the group, as in a rolling restart, and returns its id. The members stay.

        :param to: the id of the new coordinator; by default, the next running broker that has a replica of the group's
            state
        :param timeout_s: how long to wait for each step, in seconds
        :raises ValueError: broker `to` has no replica of the group's state, or no other running broker has one
        :raises WaitTimeoutError: the broker did not take over in time
        """
        __tracebackhide__ = True
        self.coordinator(timeout_s=timeout_s)  # creates the topic of offsets
        topic = wait_for(lambda: described(self._client, _OFFSETS_TOPIC) or NotYet("it is missing"), _OFFSETS_TOPIC)
        partition = TopicPartition(_OFFSETS_TOPIC, partition_of(self.name, len(topic.partitions)))
        broker = move_leader(self._client, partition, to, timeout_s)
        wait_for(self._committed, f"broker {broker} to load group {self.name!r}", timeout_s)
        return broker

    def _have_positions(self, members: Collection[MemberDescription]) -> bool:
        requests = self._client.requests()
        known = {
            (seen.client, partition.topic, partition.partition)
            for seen in requests
            if seen.api == "Fetch" or (seen.api == "ListOffsets" and seen.answered is not None)
            for partition in seen.partitions
            if partition.error is None
        }
        return not requests or all(
            (member.client_id, *name) in known for member in members for name in member.assignment
        )

    def rebalance(self, *, timeout_s: float = WAIT_SECONDS_MAX) -> None:
        """Begins a rebalance, in which the members' partitions are revoked and assigned again. Each learns of it with
        its next heartbeat; `wait_stable` waits for the end. With a cooperative assignor of the classic protocol, they
        join again and keep their partitions.

        :param timeout_s: how long to wait for the group's coordinator, in seconds
        :raises ClusterStateError: the group has no members, or is a share group
        :raises WaitTimeoutError: the coordinator did not answer in time
        """
        __tracebackhide__ = True
        group = wait_for(self._described, f"the coordinator of group {self.name!r}", timeout_s)
        if group is not None and group.type == "share":
            raise ClusterStateError(f"{self.name!r} is a share group, whose members own no partitions; use evict()")
        self._disturb("group_rebalance", None, timeout_s)

    def evict(self, *, client: str | None = None, timeout_s: float = WAIT_SECONDS_MAX) -> None:
        """Removes members from the group, as if their sessions had ended.

        They find out with their next heartbeat or commit, lose their partitions, and join again.

        :param client: the client id of the members to remove; by default, all are removed
        :param timeout_s: how long to wait for the group's coordinator, in seconds
        :raises ClusterStateError: there is no such member
        :raises WaitTimeoutError: the coordinator did not answer in time
        """
        __tracebackhide__ = True
        clients = self._disturb("group_evict", client, timeout_s)
        if client is not None and client not in clients:
            others = ", ".join(sorted(set(map(repr, clients))))
            raise ClusterStateError(f"group {self.name!r} has no member with the client id {client!r}, only {others}")

    def _disturb(self, command: str, client: str | None, timeout_s: float) -> list[str]:
        """Sends a command to the group's coordinator. Returns the client ids that the members had before it."""
        __tracebackhide__ = True

        def look() -> list[str] | NotYet:
            self.coordinator(timeout_s=timeout_s)  # creates the topic of offsets
            results = self._client.cluster.control.call(command, {"group": self.name, "client": client})
            client_lists: list[list[str]] = [client_ids for client_ids in results.values() if client_ids is not None]
            return max(client_lists, key=len) if client_lists else NotYet("no broker has loaded the group")

        clients = wait_for(look, f"the coordinator of group {self.name!r}", timeout_s)
        if not clients:
            raise ClusterStateError(f"group {self.name!r} has no members; call wait_stable() first")
        return clients

    def _described(self) -> GroupDescription | None:
        try:
            group = self._client.admin.describe_consumer_groups([self.name])[self.name]
        except GroupIdNotFoundError:
            return None
        return None if group.state == "Dead" else group

    def _committed(self) -> dict[TopicPartition, int]:
        offsets = self._client.admin.list_consumer_group_offsets(self.name)
        return {partition: committed.offset for partition, committed in offsets.items()}

    def _topics_read(self, group: GroupDescription | None, committed: Iterable[TopicPartition]) -> set[str]:
        members = group.members if group else ()
        subscribed = {name for member in members for name in (*member.topics, *(p.topic for p in member.assignment))}
        if subscribed and group is not None and group.state == "Stable":
            return subscribed
        # Consumers that use assign() are no members, and during a rebalance the coordinator does not tell the topics.
        asked = {
            partition.topic
            for seen in self._client.requests("OffsetFetch", group=self.name)
            for partition in seen.partitions
        }
        return subscribed | asked | {partition.topic for partition in committed}

    def _partitions_of(self, names: Iterable[str]) -> list[TopicPartition]:
        topics = filter(None, (described(self._client, name) for name in sorted(names)))
        return [TopicPartition(topic.name, partition.partition) for topic in topics for partition in topic.partitions]

    def _behind(self, partition: TopicPartition, committed: int | None) -> str | None:
        """Describes what the group has left to read in this partition, or returns None if there is nothing."""
        bounds = self._client.bounds(partition)
        start = max(committed or 0, bounds.log_start_offset)
        stable = bounds.last_stable_offset
        end = bounds.log_end_offset
        reason = f"committed {'nothing' if committed is None else committed} of {end}"
        if start >= end:
            return None
        if self._has_records(partition, start, stable, committed=True):
            return reason
        if stable < end:
            return f"{reason}, and a transaction is open at {stable}" if stable < bounds.high_watermark else reason
        if self._has_records(partition, start, end, committed=False) and self._may_read_aborted_records():
            return f"{reason}, of which the last were aborted"
        return None

    def _has_records(self, partition: TopicPartition, start: int, end: int, *, committed: bool) -> bool:
        """Returns False if the range has only markers and gaps, and with `committed` aborted records."""
        while start < end:
            records, after = self._client.fetch(partition, start, committed=committed)
            if records or after <= start:
                return True
            start = after
        return False

    def _may_read_aborted_records(self) -> bool:
        """Returns True if the group may read aborted records.

        The wait must then include them, or a test that expects its program to skip them could pass too early.
        """
        requests = self._client.requests()
        clients = {request.client for request in requests if request.group == self.name}
        levels = {
            request.isolation_level for request in requests if request.api == "Fetch" and request.client in clients
        }
        return bool(clients) and _READ_COMMITTED not in levels

    def _state(self, group: GroupDescription | None) -> str:
        if group is not None and group.type == "share":
            return "it is a share group, which commits nothing: use klamm.queue(name).wait_drained()"
        if group is not None:
            return f"{_members(len(group.members))}, {group.state}"
        others = [group.group_id for group in self._client.admin.list_consumer_groups()]
        return "no consumer has joined this group" + (f" (there are: {', '.join(others)})" if others else "")


class AsyncGroup(Twin[Group]):
    """`Group` for async code."""

    members = awaitable(Group.members)
    committed = awaitable(Group.committed)
    wait_caught_up = awaitable(Group.wait_caught_up)
    wait_stable = awaitable(Group.wait_stable)
    coordinator = awaitable(Group.coordinator)
    move_coordinator = awaitable(Group.move_coordinator)
    rebalance = awaitable(Group.rebalance)
    evict = awaitable(Group.evict)


class _Commits:
    """Lets a wait rest until somebody commits. A look at a group takes a dozen calls, which slow the program down."""

    def __init__(self, client: KitClient) -> None:
        self._control = client.cluster.control if client.cluster.layout.is_testing else None
        self._seen = 0 if self._control is None else self._control.ended_count()
        self._is_recent = True

    def await_next(self, pause_s: float) -> None:
        """Returns when a series of commits has ended. One more look follows soon, since offsets may show late."""
        latest = monotonic() + _REST_SECONDS_MAX
        deadline = monotonic() + pause_s if self._is_recent else latest
        self._is_recent = False
        while self._control is not None and (left_s := min(deadline, latest) - monotonic()) > 0:
            self._seen, ended = self._control.follow(self._seen, left_s)
            if any(request.api in ("OffsetCommit", "EndTxn") for request in ended):
                deadline = monotonic() + _COMMIT_GAP_SECONDS
                self._is_recent = True
        pause(pause_s if self._control is None else 0)


class _LastCommit:
    """Notices when the committed offsets change during a wait."""

    def __init__(self) -> None:
        self._offsets: dict[TopicPartition, int] | None = None
        self._changed_at: float | None = None

    def describe(self, offsets: dict[TopicPartition, int]) -> str:
        if self._offsets not in (None, offsets):
            self._changed_at = monotonic()
        self._offsets = offsets
        if self._changed_at is None:
            return "no progress during this wait" if offsets else "no commit so far"
        return f"last commit {monotonic() - self._changed_at:.0f} s ago"


def partition_of(group: str, partition_count: int) -> int:
    """Returns the partition of __consumer_offsets that has a group: by Java's `String.hashCode`, as in Kafka."""
    data = group.encode("utf-16-be", "surrogatepass")
    code = 0
    for index in range(0, len(data), 2):
        code = (31 * code + int.from_bytes(data[index : index + 2])) % 2**32
    return min(code, 2**32 - code) % 2**31 % partition_count


def _advice_on_inputs(topics: set[str], lagging: set[str], committed: dict[TopicPartition, int]) -> list[str]:
    """Advises naming the input topics if the group is behind in one of several, and has committed no record of it."""
    uncommitted = lagging - {partition.topic for partition, offset in committed.items() if offset > 0}
    if not uncommitted or len(topics) == 1:
        return []
    suspects = " or ".join(map(repr, sorted(uncommitted)))
    inputs = ", ".join(f'"{topic}"' for topic in sorted(topics - uncommitted)) or "..."
    return [f"if the program never commits in {suspects}, as in a changelog, name its inputs: wait_caught_up({inputs})"]


def _members(count: int) -> str:
    return f"{count} member{'' if count == 1 else 's'}"


def _unassigned(group: GroupDescription | None, partition: TopicPartition) -> str:
    if group is None or group.state != "Stable" or any(partition in member.assignment for member in group.members):
        return ""
    return ", assigned to no member"
