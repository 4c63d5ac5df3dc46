"""Changes the settings of topics, brokers and groups, and the cluster-wide defaults (KIP-339).

Either all changes of a resource are made, or none. Three keys also change partitions. If min.insync.replicas changes,
the eligible leader replicas of partitions that have a leader lose their meaning (KIP-966), and are cleared before the
new value becomes visible. If unclean.leader.election.enable becomes true, partitions without a leader get one
afterwards. A new entry in klamm.restores raises the leader epochs (rule 51). While a stopping broker has yet to leave
an ISR of that topic, the command changes nothing (rule 7), and the active controller proposes it again.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from ...cluster import frozen_settings
from ...cluster.config_key import ConfigKey
from ...cluster.delay_topics import binding_error, target_of
from ...cluster.dynamic_keys import DYNAMIC_KEYS_MAX, STORE_KEYS, dynamic_key, is_dynamic, scope_error, split_key
from ...cluster.features import KEPT_MARKS_VERSION, RECORDED_DECISIONS_VERSION
from ...cluster.group_settings import (
    AUTHOR_KEYS,
    GROUP_CONFIG_KEYS,
    GROUPS_WITH_SETTINGS_MAX,
    Author,
    has_author,
)
from ...cluster.image import MetadataImage, TopicImage
from ...cluster.partition import NO_EVIDENCE
from ...cluster.records import (
    CLUSTER_RESOURCE_NAME,
    CONFIG_RESOURCE_BROKER,
    CONFIG_RESOURCE_CLIENT_METRICS,
    CONFIG_RESOURCE_GROUP,
    CONFIG_RESOURCE_TOPIC,
    config_record,
)
from ...cluster.remote_log import tiering_error
from ...cluster.security.tool_state import ADMINISTRATOR_SETTINGS
from ...cluster.topic_config import (
    CLUSTER_CONFIG_KEYS,
    CLUSTER_ONLY_KEYS,
    TOPIC_CONFIG_KEYS,
    TOPIC_MARKS,
    TopicConfig,
    conflict,
    validate_key,
)
from ...cluster.topic_names import is_internal_topic, topic_name_error
from ...node.security.settings_access import names_author
from ...proto import command_pb2
from ...proto.command_pb2 import CommandResponse
from ...proto.copies import copy_setting_error
from ...proto.delays import INBOX_SUFFIX, SIZE_LIMITS
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerId, LeaderEpoch, PartitionEpoch
from ...proto.metadata_pb2 import MetadataRecord
from ...proto.restores import RESTORES, id_floor, last_restore_ms
from .election import Election, LiveBrokers, PartitionChange, TopicRules
from .limits import ENTRIES_PER_COMMAND_MAX, RECORDS_PER_COMMAND_MAX
from .remote_logs import untiered_records
from .result import ControllerResult, ItemError, refused

NEAREST_KEYS_MAX: Final = 10
"""Limit of unknown keys for which one command gets a suggestion, because finding one takes far longer than the rest."""

_OPERATIONS: Final = frozenset(command_pb2.AlterConfigOperation.values())
_NAME_LENGTH_MAX: Final = 1_000
_SCHEMAS_TOPIC: Final = "_schemas"
_POLICY: Final = "cleanup.policy"
_LIFETIME_KEYS: Final = frozenset({_POLICY, "retention.ms", "retention.bytes", "delete.retention.ms"})
_DEFAULT_POLICY: Final = "log.cleanup.policy"
_NO_CLIENT_METRICS: Final = ItemError(
    ErrorCode.INVALID_REQUEST,
    "Klamm does not collect metrics from clients (KIP-714), so it has no subscriptions to client metrics.",
)
_SCOPES: Final[Mapping[int, str]] = {CONFIG_RESOURCE_TOPIC: "topic", CONFIG_RESOURCE_GROUP: "group"}


def decide_incremental_alter_configs(
    image: MetadataImage, command: command_pb2.IncrementalAlterConfigsCommand, author: Author
) -> ControllerResult:
    """Sets and deletes keys, or replaces all of them. Each resource is decided separately."""
    if len(command.resources) > ENTRIES_PER_COMMAND_MAX:
        return refused(ErrorCode.INVALID_REQUEST, f"at most {ENTRIES_PER_COMMAND_MAX} resources in one request")
    records: list[MetadataRecord] = []
    outcomes = []
    key_check = KeyCheck(image.metadata_version)
    counts = Counter(kind for kind, _ in image.configs)
    times_named = Counter((resource.resource_type, resource.resource_name) for resource in command.resources)
    for resource in command.resources:
        if times_named[resource.resource_type, resource.resource_name] > 1:
            changes: list[MetadataRecord] | ItemError = ItemError(
                ErrorCode.INVALID_REQUEST,
                f"resource {resource.resource_name!r} is named more than once: each may be named once",
            )
        else:
            changes = _within_count(_changes(image, resource, key_check, author), image, resource, counts)
        error = changes if isinstance(changes, ItemError) else None
        if not isinstance(changes, ItemError):
            records.extend(changes)
        outcomes.append(
            command_pb2.AlterConfigsOutcome(
                resource_type=resource.resource_type,
                resource_name=resource.resource_name,
                error_code=0 if error is None else error.error_code,
                error_message="" if error is None else error.message,
            )
        )
    if len(records) > RECORDS_PER_COMMAND_MAX:
        return refused(ErrorCode.POLICY_VIOLATION, f"more than {RECORDS_PER_COMMAND_MAX} keys in one request")
    response = CommandResponse(incremental_alter_configs=command_pb2.IncrementalAlterConfigsResult(resources=outcomes))
    if command.validate_only or not records:
        return ControllerResult((), response)
    return ControllerResult(with_partition_records(image, records), response)


def with_partition_records(image: MetadataImage, records: list[MetadataRecord]) -> tuple[MetadataRecord, ...]:
    """Returns records that change settings, between the changes of partitions that they cause."""
    raised = list(_raised_epochs(image, records))
    if raised:
        image = image.replay(raised, image.end_offset)
    before, after = _partition_records(image, image.replay(records, image.end_offset))
    return (*raised, *before, *records, *after)


class KeyCheck:
    """Checks the keys and values of one command, and describes errors to the user."""

    def __init__(self, level: int) -> None:
        self._is_frozen = level < RECORDED_DECISIONS_VERSION
        self._unknown = 0

    def known(self, resource_type: int, key: str) -> Mapping[str, ConfigKey]:
        """Returns the keys that a resource of this type may have, as far as is needed to check `key`."""
        if resource_type == CONFIG_RESOURCE_TOPIC:
            return frozen_settings.TOPIC_KEYS if self._is_frozen else TOPIC_CONFIG_KEYS
        if resource_type == CONFIG_RESOURCE_GROUP:
            return frozen_settings.GROUP_KEYS if self._is_frozen else GROUP_CONFIG_KEYS
        of_cluster = frozen_settings.CLUSTER_KEYS if self._is_frozen else CLUSTER_CONFIG_KEYS
        is_too_new = self._is_frozen and split_key(key)[1] not in frozen_settings.DYNAMIC_NAMES
        return {key: dynamic_key(key)} if key not in of_cluster and is_dynamic(key) and not is_too_new else of_cluster

    def problem(self, key: str, value: str, resource_type: int = CONFIG_RESOURCE_TOPIC) -> str | None:
        """Returns the error message, or None."""
        known = self.known(resource_type, key)
        if key not in known:
            self._unknown += 1
            if self._unknown > NEAREST_KEYS_MAX:
                return f"Unknown configuration {key[:80]!r}"
        return validate_key(known, _SCOPES.get(resource_type, "cluster-wide"), key, value)


def _changes(
    image: MetadataImage, resource: command_pb2.AlterConfigsResource, key_check: KeyCheck, author: Author
) -> list[MetadataRecord] | ItemError:
    key = (int(resource.resource_type), resource.resource_name)
    error = _resource_error(
        image,
        resource,
    )
    if error is not None:
        return error
    stored = image.configs.get(key, {})
    wanted: dict[str, str | None] = {}
    for config in resource.configs:
        if config.name in wanted:
            return ItemError(ErrorCode.INVALID_REQUEST, f"configuration {config.name!r} is named more than once")
        if names_author(resource, config):
            value: str | ItemError | None = config.value
        else:
            value = _new_value(image, resource, config, stored, key_check)
        if isinstance(value, ItemError):
            return value
        wanted[config.name] = value
    keeps_lifetime = _keeps_lifetime(image, resource)
    if keeps_lifetime and _POLICY in wanted and not _is_compact_or_same(wanted[_POLICY], stored.get(_POLICY)):
        message = f"{resource.resource_name!r} holds state that must not expire, so it needs {_POLICY}=compact"
        return ItemError(ErrorCode.INVALID_CONFIG, message)
    if resource.replace:
        # Tools do not know the marks, and must not promote a copy or release its delayed records by accident.
        kept = TOPIC_MARKS if image.metadata_version >= KEPT_MARKS_VERSION else ADMINISTRATOR_SETTINGS
        lifetime = _LIFETIME_KEYS if keeps_lifetime else frozenset()
        wanted |= dict.fromkeys(stored.keys() - wanted.keys() - kept - lifetime)
    for name, author_key in AUTHOR_KEYS.items():
        copied_author = wanted.pop(author_key, None)  # it changes only with its setting
        if name in wanted:
            encoded = author.encode() if author.principal else ""
            if copied_author is not None:  # `further_permissions` has asked for Alter on the cluster
                encoded = copied_author
            wanted[author_key] = encoded if encoded and has_author(name, wanted[name]) else None
    if resource.resource_type == CONFIG_RESOURCE_TOPIC:
        after = {name: value for name, value in {**stored, **wanted}.items() if value is not None}
        level = image.metadata_version
        problem = conflict(after, level) or binding_error(resource.resource_name, stored, after, level)
        problem = problem or copy_setting_error(stored, after, is_internal=is_internal_topic(resource.resource_name))
        problem = problem or tiering_error(resource.resource_name, stored, after, image.cluster_defaults(), level)
        if problem is not None:
            return ItemError(ErrorCode.INVALID_CONFIG, problem)
    elif len(stored.keys() | wanted.keys()) > DYNAMIC_KEYS_MAX and any(
        wanted[new_key] is not None for new_key in wanted.keys() - stored.keys()
    ):
        return ItemError(ErrorCode.POLICY_VIOLATION, f"a resource may have at most {DYNAMIC_KEYS_MAX} settings")
    # After a recovery, the record of an unchanged value tells that somebody has confirmed it.
    is_unset = resource.resource_type == CONFIG_RESOURCE_TOPIC and resource.resource_name in image.recovery.unset_topics
    records = [
        config_record(*key, name, value)
        for name, value in sorted(wanted.items())
        # Setting a key store again makes the broker read its file again (KIP-226).
        if is_unset or stored.get(name) != value or (value is not None and split_key(name)[1] in STORE_KEYS)
    ]
    inbox = resource.resource_name + INBOX_SUFFIX
    if resource.resource_type == CONFIG_RESOURCE_TOPIC and target_of(image, inbox) is not None:
        changed = [name for name in SIZE_LIMITS if name in wanted and wanted[name] != stored.get(name)]
        records += [config_record(CONFIG_RESOURCE_TOPIC, inbox, name, wanted[name]) for name in changed]
    return records


def _keeps_lifetime(image: MetadataImage, resource: command_pb2.AlterConfigsResource) -> bool:
    """Returns True for the topics of the coordinators, and for the registry's topic if it is compacted."""
    if resource.resource_type != CONFIG_RESOURCE_TOPIC or image.metadata_version < RECORDED_DECISIONS_VERSION:
        return False
    name = resource.resource_name
    return is_internal_topic(name) or (name == _SCHEMAS_TOPIC and image.topic_config(name).compacted)


def _is_compact_or_same(policy: str | None, stored: str | None) -> bool:
    return policy == stored or list(_words(policy or "")) == ["compact"]


def _within_count(
    changes: list[MetadataRecord] | ItemError,
    image: MetadataImage,
    resource: command_pb2.AlterConfigsResource,
    counts: Counter[int],
) -> list[MetadataRecord] | ItemError:
    """Refuses the first setting of a group if too many groups have settings. Otherwise adds the group to `counts`."""
    kind = resource.resource_type
    is_new_group = kind == CONFIG_RESOURCE_GROUP and (kind, resource.resource_name) not in image.configs
    if not is_new_group or isinstance(changes, ItemError) or not changes:
        return changes
    if counts[kind] >= GROUPS_WITH_SETTINGS_MAX:
        message = f"at most {GROUPS_WITH_SETTINGS_MAX} groups may have settings; delete those that are no longer needed"
        return ItemError(ErrorCode.POLICY_VIOLATION, message)
    counts[kind] += 1
    return changes


def _resource_error(image: MetadataImage, resource: command_pb2.AlterConfigsResource) -> ItemError | None:
    name = resource.resource_name
    if resource.resource_type == CONFIG_RESOURCE_CLIENT_METRICS:
        return _NO_CLIENT_METRICS
    if resource.resource_type == CONFIG_RESOURCE_GROUP:
        if 0 < len(name) <= _NAME_LENGTH_MAX:
            return None
        return ItemError(
            ErrorCode.INVALID_REQUEST, f"The name of a group must have 1 to {_NAME_LENGTH_MAX} characters."
        )
    if resource.resource_type == CONFIG_RESOURCE_TOPIC:
        if name in image.topics:
            return None
        problem = topic_name_error(name)
        if problem is not None:
            return ItemError(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
        return ItemError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic {name!r} does not exist.")
    if resource.resource_type == CONFIG_RESOURCE_BROKER:
        if name == CLUSTER_RESOURCE_NAME:
            return None
        if not (name.isascii() and name.isdecimal() and str(int(name[:20])) == name):
            return ItemError(ErrorCode.INVALID_REQUEST, f"Broker id must be an integer, but it is: {name[:40]}")
        if BrokerId(int(name)) not in image.brokers:
            return ItemError(ErrorCode.BROKER_ID_NOT_REGISTERED, f"No broker with id {name} found.")
        return None
    return ItemError(ErrorCode.INVALID_REQUEST, f"No settings of resource type {resource.resource_type} are stored.")


def _new_value(
    image: MetadataImage,
    resource: command_pb2.AlterConfigsResource,
    config: command_pb2.AlterableConfig,
    stored: Mapping[str, str],
    key_check: KeyCheck,
) -> str | ItemError | None:
    """Returns the new value of the key; None for its default."""
    kind = resource.resource_type
    name = config.name
    operation = config.operation
    if operation not in _OPERATIONS:
        return ItemError(ErrorCode.INVALID_REQUEST, f"unknown operation {operation} on configuration {name}")
    if kind == CONFIG_RESOURCE_BROKER and resource.resource_name and name in CLUSTER_ONLY_KEYS:
        return ItemError(
            ErrorCode.INVALID_REQUEST, f"{name} holds for the whole cluster: leave the broker's name empty"
        )
    if operation == command_pb2.ALTER_CONFIG_DELETE:
        return None  # even for an unknown key: Kafka's tools always remove throttles
    if not config.HasField("value"):
        return ItemError(ErrorCode.INVALID_REQUEST, f"configuration {name} needs a value")
    value = config.value
    known = key_check.known(kind, name)
    if kind == CONFIG_RESOURCE_BROKER and name in known:
        problem = scope_error(name, of_cluster=not resource.resource_name)
        if problem is not None:
            return ItemError(ErrorCode.INVALID_REQUEST, problem)
    if operation != command_pb2.ALTER_CONFIG_SET and name in known:
        key = known[name]
        if key.type != "list":
            verb = "append to" if operation == command_pb2.ALTER_CONFIG_APPEND else "subtract from"
            return ItemError(
                ErrorCode.INVALID_CONFIG, f"Can't {verb} configuration {name}: it is not a list, its type is {key.type}"
            )
        current = stored[name] if name in stored else _inherited(image, resource, key)
        value = _combined(current, value, operation)
    problem = key_check.problem(name, value, kind)
    return value if problem is None else ItemError(ErrorCode.INVALID_CONFIG, problem)


def _inherited(image: MetadataImage, resource: command_pb2.AlterConfigsResource, key: ConfigKey) -> str:
    """Returns the value from which the edit of a list starts if the resource has none of its own.

    Kafka always starts from the built-in default, so appending `compact` to an inherited `compact` turns `delete` on.
    Here a cleanup policy starts from the inherited one. That is empty while the brokers' files are unknown.
    """
    name = resource.resource_name
    if key.broker_synonym == _DEFAULT_POLICY:
        defaults = {_DEFAULT_POLICY: "", **image.deleting_settings()}
        return TopicConfig.resolve(image.topic_overrides(name), defaults, image.metadata_version).cleanup_policy
    if key.name != _DEFAULT_POLICY:
        return key.default or ""
    if name == CLUSTER_RESOURCE_NAME:
        return image.file_settings().get(_DEFAULT_POLICY, "")
    node_id = image.node_of(BrokerId(int(name)))
    return image.deleting_values(_DEFAULT_POLICY).get(node_id, "")


def _combined(current: str, value: str, operation: int) -> str:
    """Adds words to a list or removes them. The user may name a hundred thousand."""
    words = _words(current)
    named = _words(value)
    if operation == command_pb2.ALTER_CONFIG_APPEND:
        return ",".join(words | named)
    return ",".join(word for word in words if word not in named)


def _words(text: str) -> dict[str, None]:
    """Returns the words of a list as an ordered set, without the spaces around them."""
    return dict.fromkeys(word.strip() for word in text.split(",") if word.strip())


def _raised_epochs(image: MetadataImage, records: list[MetadataRecord]) -> Iterator[MetadataRecord]:
    """Yields the partitions of the topics that these settings note as restored, with epochs above the lost ones.

    A consumer that asks where its last epoch has ended then learns that the log was truncated (KIP-320).
    """
    for record in records:
        config = record.config
        if config.resource_type != CONFIG_RESOURCE_TOPIC or config.key != RESTORES or not config.value:
            continue
        floor = id_floor(last_restore_ms(config.value))
        for partition in image.topics[config.resource_name].partitions:
            if partition.leader is None:
                continue  # its election relies on `last_led_epoch`, and then raises the epoch itself
            leader_epoch = LeaderEpoch(max(partition.leader_epoch, floor) + 1)
            partition_epoch = PartitionEpoch(partition.partition_epoch + 1)
            yield replace(partition, leader_epoch=leader_epoch, partition_epoch=partition_epoch).to_record()


def _partition_records(image: MetadataImage, after: MetadataImage) -> tuple[list[MetadataRecord], list[MetadataRecord]]:
    """Returns the partition changes that must precede the new settings, and those that must follow them."""
    cleared: list[MetadataRecord] = []
    elected: list[MetadataRecord] = []
    live = LiveBrokers.of(image)
    old_rules, new_rules = TopicRules(image), TopicRules(after)
    all_topics = image.cluster_defaults() != after.cluster_defaults()
    for topic in image.topics.values():
        if not all_topics and image.topic_overrides(topic.name) == after.topic_overrides(topic.name):
            continue
        old, new = old_rules.of(topic.name), new_rules.of(topic.name)
        if old.min_insync_replicas != new.min_insync_replicas:
            cleared.extend(_cleared(topic, live, new))
        if old.tiered and not new.tiered:
            cleared.extend(untiered_records(image, topic.name))
        if new.unclean_leader_election_enable and not old.unclean_leader_election_enable:
            elected.extend(_elected(topic, live, new))
    return cleared, elected


def _cleared(topic: TopicImage, live: LiveBrokers, config: TopicConfig) -> list[MetadataRecord]:
    records = []
    for partition in topic.partitions:
        # Without a leader nothing is committed, whatever the setting, so the ELR stays valid.
        if (partition.eligible_leader_replicas or partition.evidence != NO_EVIDENCE) and partition.leader is not None:
            changed = PartitionChange(partition, live, config, eligible_leader_replicas=()).build()
            if changed is not None:
                records.append(changed.to_record())
    return records


def _elected(topic: TopicImage, live: LiveBrokers, config: TopicConfig) -> list[MetadataRecord]:
    records = []
    for partition in topic.partitions:
        if partition.leader is None:
            changed = PartitionChange(partition, live, config, election=Election.UNCLEAN).build()
            if changed is not None:
                records.append(changed.to_record())
    return records
