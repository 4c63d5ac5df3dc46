"""The methods of Admin and AsyncAdmin that set up a job queue, and count its dead letters."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from ...base.suggested_command import klamm_command
from ...proto.dead_letter_headers import PROGRESS_PREFIX
from ...proto.errors import (
    GroupAuthorizationFailedError,
    GroupIdNotFoundError,
    IllegalArgumentError,
    InvalidConfigurationError,
    KafkaError,
    TopicAuthorizationFailedError,
    UnknownTopicOrPartitionError,
)
from ...proto.identifiers import TopicPartition
from ...proto.queues import KEEPS_JOBS, TAKES_DEAD_LETTERS, dead_letter_topic_of, dead_letter_topic_settings
from ..network.transport import is_refusal
from ..queue_settings import (
    ATTEMPTS,
    BACKOFF,
    BACKOFF_MAX,
    DEAD_LETTER_TOPIC,
    DEFAULTS,
    FORMER_DEAD_LETTER_RETENTION,
    LOCK,
    TOPICS,
)
from ..sent_back import Progress
from ..structs import EARLIEST, LATEST, ConfigEntry, ConfigResource, ConfigResourceType, NewTopic
from .delay_setup import COUNT_MS_MAX, AsyncDelayAdmin, create_topic, find_topic

logger = logging.getLogger(__name__)

_RETENTION: Final = "retention.ms"
_NO_LIMIT: Final = "-1"
_MARK: Final = {KEEPS_JOBS: "true"}
_LIMITED: Final = frozenset({ATTEMPTS, LOCK})
"""The settings whose defaults a cluster's limits can forbid."""
_BATCH_BYTES: Final = "max.message.bytes"


class AsyncQueueAdmin(AsyncDelayAdmin):
    """A part of `AsyncAdmin`."""

    async def count_dead_letters(self, group_id: str) -> int | None:
        """Returns how many records in a queue's dead-letter topic have not been sent back.

        If queues share that topic, the dead letters of the others count too. None means that the number is not known,
        because a leader does not answer, or you may not describe the settings of the group or its topic.

        :param group_id: the name of the queue. The count is 0 if it has no dead-letter topic.
        """
        resource = ConfigResource(ConfigResourceType.GROUP, group_id)
        try:
            settings = {entry.name: entry.value for entry in (await self.describe_configs([resource]))[resource]}
            if not (name := settings.get(DEAD_LETTER_TOPIC)) or not (topic := await find_topic(self, name)):
                return 0
            sent = await self.list_consumer_group_offsets(PROGRESS_PREFIX + group_id)
        except GroupAuthorizationFailedError, TopicAuthorizationFailedError:
            return None
        names = [TopicPartition(name, info.partition) for info in topic.partitions]
        firsts = await self.list_offsets(dict.fromkeys(names, EARLIEST), within_ms=COUNT_MS_MAX)
        ends = await self.list_offsets(dict.fromkeys(names, LATEST), within_ms=COUNT_MS_MAX)
        count = 0
        for partition in names:
            if not (first := firsts.get(partition)) or not (end := ends.get(partition)):
                return None
            progress = Progress.of(sent[partition]) if partition in sent else Progress()
            count += progress.count_open(first.offset, end.offset)
        return count

    async def ensure_queue(
        self,
        name: str,
        *,
        topics: Collection[str] = (),
        partitions: int | None = None,
        attempts: int | None = None,
        backoff_ms: int | None = None,
        max_backoff_ms: int | None = None,
        lock_ms: int | None = None,
        dead_letter_topic: str | None = None,
        delays: bool = True,
        settings: Mapping[str, str] | None = None,
        upgrade: bool = False,
    ) -> None:
        """Creates whatever a job queue lacks: its topics, a dead-letter topic, and the share group `name`.

        It sets no retention. It marks the topics, so that `retention.ms` deletes no unfinished job, unless they have
        `klamm.keeps.jobs=false`. With the queue's first mark, it also lets dead letters stay. Otherwise existing topics
        keep their settings, and so does the group, except for those that an argument names.

        Many processes may call it at once. A user who may not see the group's settings only checks that the topics
        exist.

        Example:

            from klamm.client import Admin

            with Admin() as admin:
                admin.ensure_queue("printers", topics=["labels"], attempts=3)
                for partition, progress in admin.list_share_group_offsets("printers").items():
                    print(partition, progress.lag)

        :param name: the name of the queue, which its workers pass as `group_id`
        :param topics: the topics with the jobs. Default: those that the queue has already, or else `name`
        :param partitions: the number of partitions of the topics that are created. Default: the cluster's
        :param attempts: the most deliveries of a job, 1 to 100. Default: 20
        :param backoff_ms: the pause after the first attempt, in milliseconds. It doubles with each further one.
            Default: 5 s
        :param max_backoff_ms: the longest pause in milliseconds, up to 7 days. Default: 1 h
        :param lock_ms: how many milliseconds a job stays locked unless its lock is renewed, 5 s to 12 h. Default: 30 s
        :param dead_letter_topic: "" for none. Default: "dlq." and `name`
        :param delays: whether to set the topics up for delayed jobs (`ensure_delays`)
        :param settings: any other settings of the group
        :param upgrade: whether to remove the retention that a dead-letter topic inherits from the brokers, even if no
            topic gets a new mark. `klamm queues setup` does so.
        :raises InvalidConfigurationError: a value is not allowed
        :raises GroupIdNotFoundError: the group is of another type
        :raises GroupAuthorizationFailedError: the user may not set up the group
        :raises TopicAuthorizationFailedError: the user may not create a topic that is missing
        :raises IllegalArgumentError: the dead-letter topic is one of the queue's own topics
        """
        named = {ATTEMPTS: attempts, BACKOFF: backoff_ms, BACKOFF_MAX: max_backoff_ms, LOCK: lock_ms}
        merged = {**named, DEAD_LETTER_TOPIC: dead_letter_topic}.items()
        given = {key: str(value) for key, value in (*(settings or {}).items(), *merged) if value is not None}
        names = [topics] if isinstance(topics, str) else list(topics)
        count = -1 if partitions is None else partitions
        ensure = partial(_ensure, self, name, names, count, given, delays, upgrade=upgrade)
        try:
            await self._until_topics_are_known(ensure)
        except (GroupAuthorizationFailedError, TopicAuthorizationFailedError) as error:
            command = klamm_command("queues setup", name)
            advice = f"A user with more permissions must set up the queue first: {command}"
            raise type(error)(f"{error}. {advice}") from None

    async def _set_up_for_worker(self, name: str, topics: Sequence[str]) -> None:
        """Sets up a group without start offsets for its first worker, with what neither it nor the brokers set.

        Unlike `ensure_queue`, it creates no topic of jobs. It marks no topic either, because a group that somebody
        tries once would then stall a retention that somebody else has set.

        If the brokers refuse a step, it logs a warning, and the worker still runs. It also finishes the setup of a
        worker that was interrupted, or whose topics did not exist yet.

        :raises KafkaError: an error that a retry may fix
        """
        group = ConfigResource(ConfigResourceType.GROUP, name)
        defaults: dict[str, str] = {}
        try:
            entries = (await self.describe_configs([group]))[group]
            defaults = await _defaults_left_open(self, name, entries)
            ensure = partial(_ensure, self, name, list(topics), None, {}, True, defaults)
            await self._until_topics_are_known(ensure)
        except GroupIdNotFoundError:
            return  # the group is of another type, which the worker's join reports
        except KafkaError as error:
            if not is_refusal(error):
                raise
            if defaults:  # even without its further topics, the queue should pause between attempts
                await _alter_unless_refused(self, ConfigResource(group.resource_type, name, defaults))
            options = [word for topic in topics for word in ("--topic", topic)]
            command = klamm_command("queues setup", name, options=options)
            logger.warning(
                "queue_not_set_up queue=%r error=%s: failed jobs may wait. An administrator should run `%s`",
                name,
                error,
                command,
            )

    async def _until_topics_are_known(self, ensure: Callable[[], Awaitable[None]]) -> None:
        clock = self._client().clock
        deadline_ms = clock.monotonic_ms() + self._config.request_timeout_ms
        while True:
            try:
                return await ensure()
            except UnknownTopicOrPartitionError:  # a broker has not heard of a new topic yet
                if clock.monotonic_ms() > deadline_ms:
                    raise
                await asyncio.sleep(0.05)


async def _alter_unless_refused(admin: AsyncQueueAdmin, change: ConfigResource) -> None:
    try:
        await admin.alter_configs([change])
    except KafkaError as error:
        if not is_refusal(error):
            raise


async def _defaults_left_open(admin: AsyncQueueAdmin, name: str, entries: list[ConfigEntry]) -> dict[str, str]:
    """Returns the defaults of a queue, without those that the group or the brokers set, or that limits forbid."""
    unset = {entry.name for entry in entries if entry.source == "DEFAULT"}
    defaults = {key: value for key, value in DEFAULTS.items() if key in unset}
    for key in sorted(defaults.keys() & _LIMITED):
        try:
            change = ConfigResource(ConfigResourceType.GROUP, name, {key: defaults[key]})
            await admin.alter_configs([change], validate_only=True)
        except InvalidConfigurationError:
            del defaults[key]
    return defaults


async def _ensure(
    admin: AsyncQueueAdmin,
    name: str,
    topics: list[str],
    partitions: int | None,
    given: dict[str, str],
    delays: bool,
    defaults: Mapping[str, str] = DEFAULTS,
    *,
    upgrade: bool = False,
) -> None:
    """Does the work of `ensure_queue`. If `partitions` is None, topics of jobs are neither created nor marked."""
    group = ConfigResource(ConfigResourceType.GROUP, name)
    try:
        entries = (await admin.describe_configs([group]))[group]
        begun = await _topics_of(admin, name)
    except GroupAuthorizationFailedError as error:
        if not all([await find_topic(admin, topic) for topic in topics or [name]]):
            raise
        if given:
            logger.warning("queue_settings_not_checked queue=%r: %s", name, error)
        return
    named_topics = topics
    topics = topics or sorted(begun) or [name]
    own = {entry.name: entry.value or "" for entry in entries if entry.source == "GROUP"}
    wanted = {**defaults, DEAD_LETTER_TOPIC: dead_letter_topic_of(name), **own, **given}
    # Not what the group has already: brokers would write another user's dead letters with the caller's permissions.
    changes = {key: value for key, value in wanted.items() if own.get(key) != value}
    dead_letters = wanted[DEAD_LETTER_TOPIC]
    is_new = False
    if dead_letters in topics:
        raise IllegalArgumentError(
            f"{dead_letters!r} cannot be both a topic of the queue and that for its dead letters"
        )
    if changes:
        checked = ConfigResource(group.resource_type, name, {**changes, DEAD_LETTER_TOPIC: ""})
        await admin.alter_configs([checked], validate_only=True)
    missing = [topic for topic in topics if not await find_topic(admin, topic)]
    if partitions is None:
        topics = [topic for topic in topics if topic not in missing]
    else:
        for topic in missing:
            await _create_job_topic(admin, topic, partitions)
    if DEAD_LETTER_TOPIC in changes and dead_letters:
        is_new = await _ensure_dead_letters(admin, dead_letters, topics, enable=True)
    elif dead_letters:
        with suppress(TopicAuthorizationFailedError):  # workers need no permissions on it
            await _ensure_dead_letters(admin, dead_letters, topics, enable=False)
    try:
        if changes:
            await admin.alter_configs([ConfigResource(group.resource_type, name, changes)])
    except InvalidConfigurationError:
        if is_new and DEAD_LETTER_TOPIC in given:  # the brokers have refused its name
            await admin.delete_topics([dead_letters])
        raise
    # Any reader can add to `begun` by subscribing, so only the topics that the caller names are listed.
    if TOPICS not in given:
        await _list_topics(admin, name, own.get(TOPICS, ""), named_topics, begun)
    if partitions is not None:
        await _keep_jobs(admin, name, topics, begun.union(topics).difference(missing), dead_letters, upgrade)
    for topic in topics if delays else ():
        try:
            await admin.ensure_delays(topic)
        except TopicAuthorizationFailedError as error:  # the queue works without delays
            logger.warning("delays_not_set_up topic=%r: %s", topic, error)
    # The start offsets come last, because workers take them as the sign that nothing is left to do.
    if new := [(topic, 0) for topic in topics if topic not in begun]:
        await admin._alter_share_offsets(name, dict.fromkeys(new))


async def _create_job_topic(admin: AsyncQueueAdmin, name: str, partitions: int) -> None:
    """Creates the topic with its mark, because a later change would need a further permission."""
    try:
        await create_topic(admin, NewTopic(name, partitions, topic_configs=_MARK))
    except InvalidConfigurationError:  # the cluster does not know the mark yet, which `_keep_jobs` reports
        await create_topic(admin, NewTopic(name, partitions))


async def _keep_jobs(
    admin: AsyncQueueAdmin, name: str, topics: list[str], older_topics: set[str], dead_letters: str, upgrade: bool
) -> None:
    """Marks the topics that lack the mark, and logs a warning if it cannot. The queue works without the mark.

    Programs call this at every start, so without `upgrade` the dead-letter topic changes only along with a mark.
    A retention that somebody gives it later then stays.

    :param older_topics: all topics of the queue that this call has not created
    """
    unmarked = []
    for topic in topics:
        with suppress(TopicAuthorizationFailedError):  # workers need not see the settings
            mark = await _setting_of(admin, topic, KEEPS_JOBS)
            if mark is None or mark.source != "TOPIC":
                unmarked.append(topic)
            elif upgrade and mark.value != "true":
                command = klamm_command("topics alter", topic, options=["--config", f"{KEEPS_JOBS}=true"])
                logger.warning("jobs_not_kept topic=%r: its mark is turned off. To keep them, run `%s`", topic, command)
    if dead_letters and (unmarked or upgrade):
        is_former = bool(unmarked) and not await _has_mark(admin, older_topics.difference(unmarked))
        await _keep_dead_letters(admin, dead_letters, is_former=is_former)
    for topic in unmarked:
        try:
            await admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, topic, _MARK)])
        except TopicAuthorizationFailedError:
            advice = "A user with AlterConfigs on the topic should run"
        except InvalidConfigurationError:
            advice = "Finalize the cluster's upgrade with `klamm features upgrade`, and then run"
        else:
            continue
        command = klamm_command("queues setup", name, options=["--topic", topic])
        logger.warning(
            "jobs_not_kept topic=%r: retention.ms can delete unfinished jobs. %s `%s`", topic, advice, command
        )


async def _has_mark(admin: AsyncQueueAdmin, topics: Collection[str]) -> bool:
    """Returns True if the mark is set on one of these topics, to either value."""
    for topic in topics:
        with suppress(TopicAuthorizationFailedError):
            mark = await _setting_of(admin, topic, KEEPS_JOBS)
            if mark is not None and mark.source == "TOPIC":
                return True
    return False


async def _keep_dead_letters(admin: AsyncQueueAdmin, topic: str, *, is_former: bool) -> None:
    """Removes the retention of a dead-letter topic, unless somebody has chosen one for it.

    :param is_former: the queue lacks the mark, so a retention of 30 days comes from the setup of that time
    """
    try:
        retention = await _setting_of(admin, topic, _RETENTION)
    except TopicAuthorizationFailedError:  # it may have been created a moment ago, without that permission
        return
    if retention is None or retention.value == _NO_LIMIT:
        return
    if retention.source == "TOPIC" and not (is_former and retention.value == FORMER_DEAD_LETTER_RETENTION):
        return
    try:
        await admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, topic, {_RETENTION: _NO_LIMIT})])
    except TopicAuthorizationFailedError:
        command = klamm_command("topics alter", topic, options=["--config", f"{_RETENTION}={_NO_LIMIT}"])
        logger.warning("dead_letters_expire topic=%r: a user with AlterConfigs on it should run `%s`", topic, command)
    else:
        logger.warning("dead_letters_kept topic=%r: retention.ms was %s, and is now -1", topic, retention.value)


async def _setting_of(admin: AsyncQueueAdmin, topic: str, name: str) -> ConfigEntry | None:
    """Returns a setting of a topic, or None if the broker does not know it."""
    resource = ConfigResource(ConfigResourceType.TOPIC, topic)
    entries = (await admin.describe_configs([resource]))[resource]
    return next((entry for entry in entries if entry.name == name), None)


async def _list_topics(admin: AsyncQueueAdmin, name: str, listed: str, topics: list[str], begun: set[str]) -> None:
    """Adds topics to those whose ladders the queue may use. Without a list, that is the topic with its own name."""
    before = {topic.strip() for topic in listed.split(",")} if listed else {name}
    if before.issuperset(topics):
        return
    kept = before if listed else before & begun
    group = ConfigResource(ConfigResourceType.GROUP, name, {TOPICS: ",".join(sorted(kept.union(topics)))})
    try:
        await admin.alter_configs([group])
    except (GroupAuthorizationFailedError, TopicAuthorizationFailedError, InvalidConfigurationError) as error:
        # The user lacks a permission, or the list is too long. With ACLs, the jobs then pause in memory.
        logger.warning("queue_topics_not_listed queue=%r: %s", name, error)


async def _topics_of(admin: AsyncQueueAdmin, name: str) -> set[str]:
    """Returns the topics in which a share group has start offsets.

    :raises GroupIdNotFoundError: it is of another type
    """
    try:
        group = (await admin.describe_consumer_groups([name]))[name]
    except GroupIdNotFoundError:
        return set()
    return (
        set()
        if group.state == "Dead"
        else {partition.topic for partition in await admin.list_share_group_offsets(name)}
    )


async def _ensure_dead_letters(admin: AsyncQueueAdmin, name: str, sources: list[str], *, enable: bool) -> bool:
    """Returns True if it has created the topic. A new one takes the largest records of the sources."""
    if await find_topic(admin, name):
        if enable:
            topic = ConfigResource(ConfigResourceType.TOPIC, name, {TAKES_DEAD_LETTERS: "true"})
            with suppress(TopicAuthorizationFailedError):  # if it needs the setting, the brokers will say so
                await admin.alter_configs([topic])
        return False
    if not sources:  # a worker has started before its topics exist
        return not await create_topic(admin, NewTopic(name, 1, topic_configs=dead_letter_topic_settings()))
    replicas = max(len(source.partitions[0].replicas) for source in await admin.describe_topics(sources))
    source_configs = await admin.describe_configs(
        ConfigResource(ConfigResourceType.TOPIC, source) for source in sources
    )
    size = max(
        int(entry.value) for entries in source_configs.values() for entry in entries if entry.name == _BATCH_BYTES
    )
    configs = dead_letter_topic_settings(size)
    return not await create_topic(admin, NewTopic(name, 1, replicas, topic_configs=configs))
