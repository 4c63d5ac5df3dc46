"""Administrative commands, shared by the gRPC service and the Kafka handlers.

A change goes to the active controller as a command. The client gets its response only once this broker has replayed the
change, so that the next request to this broker sees it.
"""

import asyncio
import logging
import uuid
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from ...base.background import start_task
from ...cluster.image import MetadataImage
from ...cluster.topic_names import CLUSTER_METADATA_TOPIC, is_internal_topic, topic_name_error
from ...proto.command_pb2 import Command, CommandResponse, CreatableTopic, CreateTopicsCommand
from ...proto.delays import INBOX_SUFFIX
from ...proto.errors import ErrorCode
from ...proto.identifiers import NONE_ID, BrokerId
from ..settings.config_changes import ConfigChanges, names_dead_letter_topic
from ..settings.config_description import ConfigDescriber
from .controller_client import ControllerClient

logger = logging.getLogger(__name__)

TIMEOUT_MS_MAX: Final = 300_000
AUTO_CREATE_TIMEOUT_MS: Final = 5_000
WAIT_SECONDS_MAX: Final = 0.3
COMMANDS_MAX: Final = 32
"""How many commands may be in progress. Beyond that, new topics are created only when a client retries."""

type Submit = Callable[[Sequence[str]], Awaitable[bool]]
"""Asks the controllers to create topics with these names. Returns whether they answered."""


class AutomaticCreation:
    """Creates missing topics in the background when clients use them (`auto.create.topics.enable`).

    A client's later requests queue behind the one that creates a topic. So that request waits only as long as a quick
    creation takes: usually the topic then exists when the client retries. It does not wait at all while the controllers
    do not respond.

    Lives on one event loop. Requests for the same topic share one command.
    """

    def __init__(self) -> None:
        self._under_way: dict[str, asyncio.Task[None]] = {}
        self._controllers_response = True
        self.delay_s = 0.0  # of a slow creation; only test clusters have one

    async def create(self, names: Sequence[str], submit: Submit, *, wait: bool, slowly: bool = False) -> None:
        """Starts to create the topics. With `wait`, returns when they exist or creating them takes too long.
        A slow creation begins after `delay_s`, and nobody waits for it then."""
        delay_s = self.delay_s if slowly else 0.0
        new = [name for name in names if name not in self._under_way]
        if new and len(set(self._under_way.values())) < COMMANDS_MAX:
            task = start_task(self._create(new, submit, delay_s), name="create-missing-topics")
            self._under_way.update(dict.fromkeys(new, task))
        tasks = {self._under_way[name] for name in names if name in self._under_way}
        if tasks and wait and not delay_s and self._controllers_response:
            _, late = await asyncio.wait(tasks, timeout=WAIT_SECONDS_MAX)
            self._controllers_response = self._controllers_response and not late

    async def finish(self) -> None:
        """Waits for the creations that have begun, for at most a second."""
        if self._under_way:
            await asyncio.wait(set(self._under_way.values()), timeout=1)

    async def _create(self, names: Sequence[str], submit: Submit, delay_s: float) -> None:
        try:
            if delay_s:
                await asyncio.sleep(delay_s)
            self._controllers_response = await submit(names)
        finally:
            for name in names:
                del self._under_way[name]


@dataclass(frozen=True)
class AdminCommands:
    """Submits commands. One instance serves the clients of both protocols."""

    broker_id: BrokerId
    controller: ControllerClient
    image: Callable[[], MetadataImage]
    wait_for_metadata: Callable[[int, int], Awaitable[bool]]  # end offset, time-out in ms -> replayed in time
    configs: ConfigDescriber
    config_changes: ConfigChanges
    auto_create_topics: bool
    creation: AutomaticCreation = field(init=False, default_factory=AutomaticCreation)

    async def submit(self, command: Command, timeout_ms: int) -> CommandResponse:
        """Submits a command to be carried out exactly once, and waits until this broker has replayed it.

        The response's error applies to the whole command. REQUEST_TIMED_OUT means that there was no answer within
        `timeout_ms`, and that it is unknown whether the command took effect. As in Apache Kafka, a time-out of 0 or
        less leaves no time at all.
        """
        timeout_ms = min(timeout_ms, TIMEOUT_MS_MAX)
        command.request_id = command.request_id or uuid.uuid4().bytes
        forward = partial(self._forward, timeout_ms=timeout_ms)
        if command.HasField("incremental_alter_configs"):
            if names_dead_letter_topic(command):
                # Another broker may just have created it. A command that does nothing brings the metadata up to date.
                nothing = CreateTopicsCommand(validate_only=True)
                await forward(Command(request_id=uuid.uuid4().bytes, create_topics=nothing))
            return await self.config_changes.submit(command, self.image(), forward)
        return await forward(command)

    async def _forward(self, command: Command, timeout_ms: int) -> CommandResponse:
        response = await self.controller.submit(command, timeout_ms=timeout_ms)
        if response.error_code == 0:
            await self.wait_for_metadata(response.metadata_end_offset, timeout_ms)
        return response

    async def create_missing(self, names: Iterable[str], sign: Callable[[Command], None], slowly: bool = False) -> None:
        """Creates missing topics on first use. A topic that cannot be created, or not soon, stays unknown.

        `sign` says in the command for whom this broker asks, because it counts towards the client's quota (KIP-599).

        Internal topics are left to their coordinators, which know how many partitions they need. The controllers' log
        has the name of a topic, but is none. An inbox created here would accept delayed records, and deliver none.
        """
        if not self.auto_create_topics:
            return
        topics = self.image().topics
        missing = [
            name
            for name in dict.fromkeys(names)
            if name not in topics and topic_name_error(name) is None and not _is_kept(name)
        ]
        if missing:
            wait = await self.controller.knows_active_controller()
            await self.creation.create(missing, partial(self._create, sign), wait=wait, slowly=slowly)

    async def _create(self, sign: Callable[[Command], None], names: Sequence[str]) -> bool:
        creatable = [CreatableTopic(name=name, num_partitions=NONE_ID, replication_factor=NONE_ID) for name in names]
        command = Command(create_topics=CreateTopicsCommand(topics=creatable), refuses_excess=True)
        sign(command)
        response = await self.submit(command, AUTO_CREATE_TIMEOUT_MS)
        for topic in response.create_topics.topics:
            if topic.error_code == ErrorCode.INVALID_REPLICATION_FACTOR:  # the client only sees an unknown topic
                logger.warning("topic_not_created topic=%s message=%s", topic.name, topic.error_message)
                break
        return response.error_code != ErrorCode.REQUEST_TIMED_OUT


def _is_kept(name: str) -> bool:
    return is_internal_topic(name) or name == CLUSTER_METADATA_TOPIC or name.endswith(INBOX_SUFFIX)
