"""Writes the dead letters of one share partition, each at least once.

Kafka gives up after five attempts, and archives the record without a dead letter. Here it stays ARCHIVING until that
is written, and the reason is shown in the log, in the group's progress and among the cluster's problems.

A queue that nobody has set up has no dead-letter topic. Without ACLs, the broker sets one up; with them, the records
wait for a user to do that.

The broker writes in its own name, so it checks the permissions of the users who have asked for that, at each write. The
one who has named the topic needs Write on it. For a copy, that user and the one who has turned copies on need Read on
the source.
"""

import asyncio
import logging
import uuid
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from ...base.suggested_command import klamm_command
from ...cluster.dead_letter_topic import dead_letter_problem
from ...cluster.group_settings import DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, Author
from ...cluster.image import TopicImage
from ...cluster.records import CONFIG_RESOURCE_GROUP
from ...cluster.security.acls import Operation, ResourceType
from ...cluster.topic_config import DEAD_LETTER_ENABLE, TopicConfig
from ...proto.command_pb2 import ALTER_CONFIG_SET, AlterableConfig, Command, CreatableTopic, CreateTopicsCommand
from ...proto.errors import (
    ErrorCode,
    KafkaError,
    KafkaTimeoutError,
    MessageSizeTooLargeError,
    RecordListTooLargeError,
    error_for,
)
from ...proto.identifiers import NONE_ID, TopicIdPartition
from ...proto.queues import dead_letter_topic_of, dead_letter_topic_settings
from ...proto.records.codec import build_batch, new_builder
from ...proto.records_pb2 import Record
from ...proto.refusals import refusal_text
from .authors import requester_for
from .dead_letters import DeadLetter, Origin, dead_letter
from .share_partition import SharePartition
from .share_reader import read_copies

if TYPE_CHECKING:
    from ...base.clock import Clock
    from ...cluster.group_settings import GroupSettings
    from ..coordination.state_topic import Submit
    from ..peers.forwarder import Forwarder
    from ..replication.partition import Partition
    from .authors import Authors
    from .leased_state import LeasedState

logger = logging.getLogger(__name__)

RETRY_SECONDS: Final = 1.0
_METADATA_SECONDS: Final = 0.02
_TIMEOUT_MS: Final = 5_000
_BATCH_BYTES: Final = 128 * 1024
"""A larger record is written alone."""
_NOT_READABLE: Final = "a user who has set up the group's dead letters may not read the record's topic"


class DeadLetterWriter:
    """Run `write_all` when the share partition has records that need dead letters."""

    def __init__(
        self,
        group_id: str,
        partition: Partition,
        state: LeasedState,
        *,
        settings: Callable[[], GroupSettings],
        forwarder: Forwarder,
        submit: Submit,
        authors: Authors,
        clock: Clock,
        on_change: Callable[[], None],
        on_problem: Callable[[Partition], None],
        timeout_factor: float,
    ) -> None:
        """Creates the writer for one share partition.

        `on_change` is called after records were archived, and `on_problem` when `problem` has changed.
        """
        self._partition = partition
        self._state = state
        self._settings = settings
        self._forwarder = forwarder
        self._submit = submit
        self._authors = authors
        self._clock = clock
        self._on_change = on_change
        self._on_problem = on_problem
        self._timeout_ms = int(_TIMEOUT_MS * timeout_factor)
        self._origin = Origin(group_id, partition.topic, partition.topic_id_partition.partition)
        self._too_large: dict[int, int] = {}  # the sizes of copies that were refused, by offset
        self._refused_by: TopicConfig | None = None
        self.problem = ""

    async def write_all(self) -> None:
        """Returns when no dead letter is left to write."""
        try:
            while (core := self._state.core) is not None and core.dead_letter_ranges():
                try:
                    self._show(await self._write(core))
                except KafkaError as error:
                    self._show(f"Writing to {self._topic_name!r} has failed: {error}")
                await asyncio.sleep(RETRY_SECONDS if self.problem else 0)
        finally:
            self._show("")

    @property
    def _topic_name(self) -> str:
        return self._settings().errors_deadletterqueue_topic_name

    async def _write(self, core: SharePartition) -> str:
        """Writes what it can. Returns why some dead letters must wait; "" if none does."""
        name = self._topic_name
        image = self._forwarder.image()
        if not name:
            return await self._set_up()
        if name == self._origin.topic:
            self._skip_dead_letters(core)
            return ""
        if problem := dead_letter_problem(self._settings(), image):
            return problem
        author = self._settings().errors_deadletterqueue_topic_name_author
        if not self._authors.may(author, Operation.WRITE, name):
            refusal = refusal_text(author.principal, Operation.WRITE, ResourceType.TOPIC, name)
            command = klamm_command(
                "configs alter", options=["--group", "QUEUE", f"errors.deadletterqueue.topic.name={name}"]
            )
            return f"{refusal}. Allow that, or take that user's place with `{command}`"
        if name not in image.topics:
            await self._create_topic(name, author)
            return "" if name in self._forwarder.image().topics else f"The topic {name!r} is being created"
        config = image.topic_config(name)
        self._forget_refusals(core, config)
        await self._write_batches(core, image.topics[name], config)
        if not self._too_large:
            return ""
        offset = min(self._too_large)
        return (
            f"The copy of offset {offset} has {self._too_large[offset]} bytes, which is too large for {name!r}: raise "
            "that topic's max.message.bytes, or give the group errors.deadletterqueue.copy.record.enable=false"
        )

    async def _set_up(self) -> str:
        """Gives a dead-letter topic to a queue that nobody has set up. Returns why its records must wait, or ""."""
        group_id, source, _ = self._origin
        command = klamm_command("queues setup", group_id, options=["--topic", source])
        advice = f"The queue has no dead-letter topic. To give it one, run `{command}`"
        if self._authors.are_checked:  # there is no user in whose name the broker could write
            return advice
        settings = self._settings()
        name = dead_letter_topic_of(group_id, settings.errors_deadletterqueue_topic_name_prefix or "dlq.")
        nobody = Author("", "")
        try:
            if name not in self._forwarder.image().topics:
                await self._create_topic(name, nobody)
                await self._until(lambda: name in self._forwarder.image().topics)
            named = replace(settings, errors_deadletterqueue_topic_name=name)
            if problem := dead_letter_problem(named, self._forwarder.image()):
                return f"{problem}. {advice}"
            if self._settings().needs_dead_letter_topic:  # unless somebody has chosen in the meantime
                await self._name_topic(name)
                await self._until(lambda: not self._settings().needs_dead_letter_topic)
        except KafkaError as error:
            return f"Setting up {name!r} has failed: {error}. {advice}"
        return ""

    async def _name_topic(self, name: str) -> None:
        group_id = self._origin.group_id
        values = {DEAD_LETTER_TOPIC: name}
        if DEAD_LETTER_COPY not in self._forwarder.image().group_overrides(group_id):
            values[DEAD_LETTER_COPY] = "true"
        command = Command(request_id=uuid.uuid4().bytes)
        command.incremental_alter_configs.resources.add(
            resource_type=CONFIG_RESOURCE_GROUP,
            resource_name=group_id,
            configs=[AlterableConfig(name=key, operation=ALTER_CONFIG_SET, value=text) for key, text in values.items()],
        )
        response = await self._submit(command, self._timeout_ms)
        outcome = response if response.error_code else response.incremental_alter_configs.resources[0]
        if outcome.error_code:
            raise error_for(outcome.error_code, outcome.error_message)

    async def _until(self, has_arrived: Callable[[], bool]) -> None:
        """Waits until this broker's metadata has what the controllers have just decided."""
        deadline_ms = self._clock.monotonic_ms() + self._timeout_ms
        while not has_arrived():
            if self._clock.monotonic_ms() >= deadline_ms:
                raise KafkaTimeoutError("this broker's metadata is behind")
            await asyncio.sleep(_METADATA_SECONDS)

    def _skip_dead_letters(self, core: SharePartition) -> None:
        """Archives records without dead letters, for a group that reads its own dead-letter topic.

        The records are there already, and new dead letters would loop.
        """
        for first_offset, last_offset, _, _ in core.dead_letter_ranges():
            logger.info("dead_letters_failed_again origin=%s offsets=%d-%d", self._origin, first_offset, last_offset)
            core.archived(first_offset, last_offset)
        self._on_change()

    async def _create_topic(self, name: str, author: Author) -> None:
        topic = CreatableTopic(name=name, num_partitions=NONE_ID, replication_factor=NONE_ID)
        topic.configs[DEAD_LETTER_ENABLE] = "true"
        topic.configs["cleanup.policy"] = "delete"  # whatever the cluster's default is
        if not self._topic_name:  # as the setup of a queue would make it
            topic.num_partitions, topic.replication_factor = 1, self._partition.replication_factor
            topic.configs.update(dead_letter_topic_settings(self._partition.config.max_message_bytes))
        command = Command(request_id=uuid.uuid4().bytes, create_topics=CreateTopicsCommand(topics=[topic]))
        command.principal, command.client_host = author  # the controllers check the permission to create it
        response = await self._submit(command, self._timeout_ms)
        outcome = response if response.error_code else response.create_topics.topics[0]
        if outcome.error_code not in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS):
            raise error_for(outcome.error_code, outcome.error_message)

    def _forget_refusals(self, core: SharePartition, config: TopicConfig) -> None:
        """Forgets which copies were too large, if they may fit now.

        A copy that is too large is not read again until something has changed. One that should have fitted is: the
        topic's leader may have learned of a higher limit later than this broker.
        """
        if config != self._refused_by or not self._settings().errors_deadletterqueue_copy_record_enable:
            self._too_large.clear()
        self._refused_by = config
        start_offset = max(self._partition.start_offset, core.start_offset)
        self._too_large = {
            offset: size
            for offset, size in self._too_large.items()
            if offset >= start_offset and size > config.batch_bytes_max
        }

    # --- dead letters ----------------------------------------------------------------------------------------

    async def _dead_letters(self, core: SharePartition) -> AsyncGenerator[DeadLetter]:
        settings = self._settings()
        requester = requester_for(settings.errors_deadletterqueue_copy_record_enable_author)
        wants_copies = settings.errors_deadletterqueue_copy_record_enable
        authors = (
            settings.errors_deadletterqueue_topic_name_author,
            settings.errors_deadletterqueue_copy_record_enable_author,
        )
        for first_offset, last_offset, delivery_count, reason in core.dead_letter_ranges():
            copies: dict[int, Record | str] = {}
            for offset in range(first_offset, last_offset + 1):
                if offset in self._too_large:
                    continue
                if wants_copies and offset not in copies:
                    copies = {offset: _NOT_READABLE}
                    if all(self._authors.may(author, Operation.READ, self._origin.topic) for author in authors):
                        copies, _ = await read_copies(
                            self._forwarder, self._partition, offset, last_offset, self._timeout_ms, requester
                        )
                yield dead_letter(self._origin, offset, delivery_count, reason, copies.get(offset, ""))

    # --- batches ---------------------------------------------------------------------------------------------

    async def _write_batches(self, core: SharePartition, topic: TopicImage, config: TopicConfig) -> None:
        target = TopicIdPartition(topic.topic_id, self._origin.partition % len(topic.partitions))
        bytes_max = config.batch_bytes_max
        builder = new_builder(min(bytes_max, _BATCH_BYTES))
        now_ms = self._clock.wall_ms()
        offsets: list[int] = []
        async with aclosing(self._dead_letters(core)) as dead_letters:
            async for offset, *content in dead_letters:
                if builder.append(len(offsets), now_ms, *content) is None:
                    await self._append(core, target, builder, offsets, bytes_max)
                    builder = new_builder(min(bytes_max, _BATCH_BYTES))
                    offsets = []
                    builder.append(0, now_ms, *content)
                offsets.append(offset)
        if offsets:
            await self._append(core, target, builder, offsets, bytes_max)

    async def _append(
        self, core: SharePartition, target: TopicIdPartition, builder: Any, offsets: list[int], bytes_max: int
    ) -> None:
        author = self._settings().errors_deadletterqueue_topic_name_author
        batch = await self._authors.admit(author, build_batch(builder, 0), bytes_max)
        try:
            await self._forwarder.append(target, batch, self._timeout_ms)
        except MessageSizeTooLargeError, RecordListTooLargeError:
            if len(offsets) > 1 or not self._settings().errors_deadletterqueue_copy_record_enable:
                raise
            self._too_large[offsets[0]] = len(batch)
            return
        for offset in offsets:
            core.archived(offset, offset)
        self._on_change()

    # --- problems --------------------------------------------------------------------------------------------

    def _show(self, problem: str) -> None:
        if problem == self.problem:
            return
        self.problem = problem
        group_id, topic, number = self._origin
        if problem:
            logger.warning("dead_letters_wait group=%r partition=%s-%d reason=%s", group_id, topic, number, problem)
        self._on_problem(self._partition)
