"""A share group of a test: waits until its jobs are done, shows its dead letters, and disturbs it."""

from __future__ import annotations  # noqa: TID251 - `inspect.signature` would miss the types that are imported late

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, override

from ..base.wording import count_of
from ..client.produce.inbox import to_inbox
from ..client.queue_settings import BACKOFF, DEAD_LETTER_TOPIC
from ..deploy.machine.errors import ClusterStateError
from ..deploy.machine.settings import as_texts
from ..operations import queues
from ..operations.dead_letters import origin_of
from ..proto.identifiers import TopicPartition
from .group import Group
from .kit_client import KitClient
from .record import Headers, Record, seeds
from .topic import Topic, described
from .waiting import WAIT_SECONDS_MAX, NotYet, Twin, awaitable, wait_for

if TYPE_CHECKING:
    from ..client.admin.share_structs import ShareOffsets
    from ..client.structs import GroupDescription, MemberDescription

_PARTITIONS_SHOWN_MAX: Final = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadLetter:
    """A job that a queue has dead-lettered. `topic`, `partition` and `offset` are those of the original job."""

    topic: str
    partition: int
    offset: int
    delivery_count: int
    reason: str
    record: Record
    """The record in the dead-letter topic, with the job's key, value and headers, as in `dead_letter.record.json`."""


class Queue:
    """A share group. `klamm.queue(name, topic)` returns it.

    Example:

        from klamm.client import ShareConsumer

        def test_a_rejected_job_becomes_a_dead_letter(klamm):
            queue = klamm.queue("printers", "labels")
            queue.send("no address")
            with ShareConsumer("labels", group_id="printers") as worker:
                worker.poll(timeout_ms=30_000).reject("cannot print it")
            queue.wait_drained()
            assert [dead.record.text for dead in queue.dead_letters()] == ["no address"]
    """

    def __init__(self, client: KitClient, name: str) -> None:
        self._group = Group(client, name)
        self._client = client
        self.name = name

    @override
    def __repr__(self) -> str:
        return f"<Queue {self.name}>"

    def members(self) -> list[MemberDescription]:
        """Returns the workers, each with its `client_id` and its `assignment`.

        :raises WaitTimeoutError: the queue's coordinator did not answer within 30 seconds
        """
        return self._group.members()

    def progress(self) -> dict[TopicPartition, ShareOffsets]:
        """Returns the `lag` of each partition, and how many jobs are `waiting`, `in_work` and `paused`.

        :raises WaitTimeoutError: the queue's coordinator did not answer within 30 seconds
        """
        return wait_for(lambda: self._look()[1], f"the coordinator of queue {self.name!r}")

    def send(
        self, value: Any, *, delay: float | timedelta | None = None, key: Any = None, headers: Headers | None = None
    ) -> None:
        """Writes a job to the queue's topic; if it has several, to the first in alphabetical order.

        :param value: the job, which is encoded as in `Topic.seed`
        :param delay: how long it takes until the job is due, in seconds or as a timedelta
        :param key: the job's key, which is encoded like the value
        :param headers: a dict, or pairs of a name and a value
        :raises KafkaError: the delay is not valid, or the cluster has refused the job
        :raises TypeError: something cannot be encoded
        """
        __tracebackhide__ = True
        topic = min(self.progress()).topic
        [seed] = seeds([value], key=key, headers=headers, partition=None, timestamp=None)
        if delay is not None:
            topic, with_time, _ = to_inbox(topic, seed.headers, None, delay, None)
            seed = seed._replace(headers=list(with_time))
        self._client.write(topic, [seed], aborted=False, timeout_s=WAIT_SECONDS_MAX)

    def scheduled(self) -> int:
        """Returns how many jobs are not due yet. One that is just being moved can count twice.

        :raises WaitTimeoutError: a broker did not answer within 30 seconds
        """

        def look() -> int | NotYet:
            count = self._client.admin.count_scheduled({partition.topic for partition in self._look()[1]})
            return NotYet("a leader does not answer") if count is None else count

        return wait_for(look, f"the scheduled jobs of queue {self.name!r}")

    def wait_drained(self, *, scheduled: int = 0, timeout_s: float = WAIT_SECONDS_MAX) -> None:
        """Waits until every job is accepted or archived, and all dead letters are written.

        :param scheduled: the exact number of jobs that must be left because they are not due yet
        :param timeout_s: how long to wait, in seconds
        :raises WaitTimeoutError: jobs are left; the message says which, and why
        :raises ProgramError: a program of `Kit.run` has crashed, and is not started again
        """
        __tracebackhide__ = True

        def look() -> NotYet | None:
            group, offsets = self._look()
            left = [
                f"{name}: {why}" for name, progress in sorted(offsets.items()) if (why := self._left(name, progress))
            ]
            if (count := self._client.admin.count_scheduled({partition.topic for partition in offsets})) != scheduled:
                advice = f"call klamm.time.advance to make jobs due, or pass scheduled={count}"
                left.insert(0, "a leader does not answer" if count is None else f"{count} scheduled: {advice}")
            if offsets and not left:
                # A job may have become due, or a worker may have written one, after its partition was looked at.
                return None if self._look()[1] == offsets else NotYet("new jobs keep coming")
            if len(left) > _PARTITIONS_SHOWN_MAX:
                left[_PARTITIONS_SHOWN_MAX:] = [f"{len(left) - _PARTITIONS_SHOWN_MAX} more partitions"]
            return NotYet("; ".join((*left, _workers(group, offsets))))

        self._client.waits.wait_for(look, f"queue {self.name!r} to be drained", timeout_s)

    def wait_members(self, count: int = 1, *, timeout_s: float = WAIT_SECONDS_MAX) -> list[MemberDescription]:
        """Waits until the queue has a certain number of workers, and returns them.

        :param count: the exact number of workers to wait for
        :param timeout_s: how long to wait, in seconds
        :raises WaitTimeoutError: the number is still different; the message names the workers
        :raises ProgramError: a program of `Kit.run` has crashed, and is not started again
        """
        __tracebackhide__ = True

        def look() -> list[MemberDescription] | NotYet:
            members = self.members()
            return members if len(members) == count else NotYet(f"it has {[member.client_id for member in members]}")

        return self._client.waits.wait_for(look, f"queue {self.name!r} to have {count_of(count, 'member')}", timeout_s)

    def dead_letters(self) -> list[DeadLetter]:
        """Returns the dead letters so far, sorted by topic, partition and offset. Call `wait_drained` first.

        :raises ClusterStateError: the queue has no dead-letter topic
        """
        __tracebackhide__ = True
        settings = wait_for(lambda: queues.queue_settings(self._client.admin, self.name), "the settings of the queue")
        if not (topic := settings[DEAD_LETTER_TOPIC]):
            raise ClusterStateError(f"queue {self.name!r} has no dead-letter topic")
        # A dead letter is written again if the leader changes at that moment.
        dead_letters = {
            origin[1:4]: DeadLetter(record=record, **{k: v for k, v in origin._asdict().items() if k != "group"})
            for record in reversed(Topic(self._client, topic).records())
            if (origin := origin_of(record.header_list)) is not None and origin.group == self.name
        }
        return [dead_letters[place] for place in sorted(dead_letters)]

    def evict(self, *, client: str | None = None, timeout_s: float = WAIT_SECONDS_MAX) -> None:
        """Removes workers from the queue, as if their sessions had ended.

        They find out with their next heartbeat, and join again.

        :param client: the client id of the workers to remove; by default, all are removed
        :param timeout_s: how long to wait for the queue's coordinator, in seconds
        :raises ClusterStateError: there is no such worker
        :raises WaitTimeoutError: the coordinator did not answer in time
        """
        __tracebackhide__ = True
        self._group.evict(client=client, timeout_s=timeout_s)

    def move_coordinator(self, *, to: int | None = None, timeout_s: float = WAIT_SECONDS_MAX) -> int:
        """Lets another broker coordinate the queue, like `Group.move_coordinator`.

        The coordinator stores which jobs are done.

        :param to: the id of the new coordinator, as in `Group.move_coordinator`
        :param timeout_s: how long to wait for each step, in seconds
        :raises ValueError: broker `to` has no replica of the queue's state, or no other running broker has one
        :raises WaitTimeoutError: the broker did not take over in time
        """
        __tracebackhide__ = True
        return self._group.move_coordinator(to=to, timeout_s=timeout_s)

    def _look(self) -> tuple[GroupDescription | None, dict[TopicPartition, ShareOffsets]]:
        group = queues.find_queue(self._client.admin, self.name)
        return group, {} if group is None else self._client.admin.list_share_group_offsets(self.name)

    def _left(self, partition: TopicPartition, offsets: ShareOffsets) -> str | None:
        """Describes the jobs that are left in the partition, or returns None if there are none."""
        if offsets.lag is None or offsets.end_offset is None:
            return "its leader does not answer"
        if offsets.lag:
            return jobs_left(offsets)
        if described(self._client, partition.topic) is None:
            return None
        bounds = self._client.bounds(partition)
        if offsets.end_offset >= bounds.log_end_offset:
            return None
        is_open = bounds.last_stable_offset < bounds.high_watermark
        return f"a transaction is open at {bounds.last_stable_offset}" if is_open else "new jobs are being written"


class AsyncQueue(Twin[Queue]):
    """`Queue` for async code."""

    members = awaitable(Queue.members)
    progress = awaitable(Queue.progress)
    send = awaitable(Queue.send)
    scheduled = awaitable(Queue.scheduled)
    wait_drained = awaitable(Queue.wait_drained)
    wait_members = awaitable(Queue.wait_members)
    dead_letters = awaitable(Queue.dead_letters)
    evict = awaitable(Queue.evict)
    move_coordinator = awaitable(Queue.move_coordinator)


def ensure_queue(client: KitClient, name: str, topics: Collection[str], settings: Mapping[str, object]) -> Queue:
    """Sets up a queue, and returns it.

    The arguments are those of `Kit.queue`, with the names of the group's settings. None leaves one as it is.
    """
    queue = Queue(client, name)
    if not all(isinstance(topic, str) for topic in topics):
        raise ValueError(f'a queue takes names of topics, as in queue("mailers", "mails"), not {topics!r}')
    given = as_texts({key: value for key, value in settings.items() if value is not None})
    # A queue that has no pause yet must not get the default one: a test would have to wait for it.
    given.setdefault(BACKOFF, wait_for(lambda: queues.queue_settings(client.admin, name), "a broker")[BACKOFF])
    wait_for(lambda: client.admin.ensure_queue(name, topics=topics, settings=given), f"queue {name!r} to be set up")
    client.await_metadata()
    return queue


def jobs_left(offsets: ShareOffsets) -> str:
    """Returns what keeps a partition from being drained, in words. Pure."""
    problem = f" ({offsets.problem})" if offsets.problem else ""
    kinds = {
        "waiting for a worker": offsets.waiting,
        "held by a worker that has not acknowledged them": offsets.in_work,
        "in the pause before the next attempt, which klamm.time.advance ends": offsets.paused,
        f"waiting for their dead letters{problem}": offsets.archiving,
    }
    left = ", ".join(f"{count} {kind}" for kind, count in kinds.items() if count)
    attempts = queues.attempts_text(offsets.attempts)
    return f"{left}, from offset {offsets.start_offset} on" + (f" (attempts: {attempts})" if attempts else "")


def _workers(group: GroupDescription | None, offsets: Collection[TopicPartition]) -> str:
    if group is None:
        return "no worker has joined this queue"
    if not group.members:
        return "it has no members" + ("" if offsets else ", and reads no topic")
    return "members: " + ", ".join(f"{member.client_id} reads {', '.join(member.topics)}" for member in group.members)
