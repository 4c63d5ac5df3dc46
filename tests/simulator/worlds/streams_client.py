"""Instances of a Kafka Streams application and their threads, as far as a streams group sees them."""

from dataclasses import dataclass, field
from typing import Any

from harness.streams_groups import heartbeat_request, join_request
from klamm.broker.groups.streams.records import Endpoint
from klamm.broker.groups.streams.request import EndpointPartitions, StreamsHeartbeatRequest, StreamsHeartbeatResult
from klamm.broker.groups.streams.topology import NO_TASKS, TaskId, Tasks, Topology
from klamm.proto.errors import ErrorCode


@dataclass
class Instance:
    """A process. Its id and its state are on its disk, and outlive it."""

    process_id: str
    thread_count: int
    is_static: bool
    on_disk: set[TaskId] = field(default_factory=set)

    @property
    def endpoint(self) -> Endpoint:
        return Endpoint(self.process_id, 7000)


@dataclass
class Thread:
    """One member: its view of the group, and the tasks that it runs."""

    member_id: str
    instance: Instance
    instance_id: str | None
    topology: Topology
    connection_id: int
    epoch: int = 0
    running: Tasks = NO_TASKS
    assigned: Tasks = NO_TASKS
    reported: Tasks | None = None  # in the last heartbeat; None: it must report, as after any error
    asked: tuple[int, StreamsHeartbeatRequest] | None = None  # the request that it waits for
    endpoints_epoch: int = 0
    endpoints: tuple[EndpointPartitions, ...] = ()
    paused_until_ms: int = 0
    leaving: int | None = None  # the epoch with which it leaves
    wants_shutdown: bool = False

    def request(self) -> StreamsHeartbeatRequest:
        fields: dict[str, Any] = {
            "group_instance_id": self.instance_id,
            "connection_id": self.connection_id,
            "endpoints_epoch": self.endpoints_epoch,
            "shutdown_application": self.wants_shutdown,
        }
        if self.leaving is not None:
            return heartbeat_request(self.member_id, self.leaving, **fields)
        if self.epoch and self.reported == self.running:
            return heartbeat_request(self.member_id, self.epoch, **fields)
        fields["task_offsets"] = dict.fromkeys(self.instance.on_disk, 100)
        if self.epoch:
            return heartbeat_request(self.member_id, self.epoch, self.running, **fields)
        fields |= {"process_id": self.instance.process_id, "endpoint": self.instance.endpoint}
        return join_request(self.member_id, topology=self.topology, **fields)

    def give_up_request(self) -> None:
        """The request or its response was lost."""
        self.asked = self.reported = None

    def take(self, request: StreamsHeartbeatRequest, response: StreamsHeartbeatResult) -> None:
        self.asked = None
        if response.error in (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID):
            self.epoch, self.running, self.assigned = 0, NO_TASKS, NO_TASKS
        if response.error is not ErrorCode.NONE:
            self.reported = None
            return
        self.epoch, self.endpoints_epoch = response.member_epoch, response.endpoints_epoch
        self.reported = request.owned or self.reported
        self.assigned = response.tasks or self.assigned
        self.endpoints = self.endpoints if response.endpoints is None else response.endpoints

    def work(self) -> None:
        """One step towards its assignment: it stops active tasks first, then changes the rest.

        It starts none while a report of its tasks is unanswered: the coordinator may give away those that it has
        reported as not running. The protocol has no means against that; the commits of such a task are refused.
        """
        if self.running.active - self.assigned.active:
            self.running = self.running._replace(active=self.running.active & self.assigned.active)
        elif self.reported is not None and (self.asked is None or self.asked[1].owned is None):
            self.running = self.assigned
            self.instance.on_disk |= {task for role in self.running for task in role if task.subtopology_id == "1"}
