"""Copies and restores the settings of groups and the cluster-wide ones."""

from collections.abc import Collection, Mapping
from typing import Final

from ...client.admin import AsyncAdmin
from ...client.queue_settings import author_keys, safe_to_copy, unknown_author_warning
from ...client.structs import ConfigResource, ConfigResourceType
from ...proto.errors import KafkaError, KafkaTimeoutError
from ...proto.queues import KEEPS_JOBS
from .manifest import Manifest
from .restored import Restored

_WORDS: Final = {
    ConfigResourceType.GROUP: "group",
    ConfigResourceType.BROKER: "cluster",
    ConfigResourceType.TOPIC: "topic",
}
_OF_A_LISTENER: Final = "listener.name."


async def read_topic_settings(admin: AsyncAdmin, topic: str) -> dict[str, str]:
    """Returns the values that apply to a topic, wherever they are set."""
    resource = ConfigResource(ConfigResourceType.TOPIC, topic)
    return {entry.name: entry.value for entry in (await admin.describe_configs([resource]))[resource]}


async def read_group_settings(admin: AsyncAdmin) -> dict[str, Mapping[str, str]]:
    """Returns the settings that are set on each group and their authors, by group id.

    :raises GroupAuthorizationFailedError: the user may not see those of a group
    """
    resources = await admin.list_config_resources([ConfigResourceType.GROUP])
    # Values and authors must come from one response, or a value could get the author of its successor.
    with_authors = []
    for resource, entries in (await admin.describe_configs(resources)).items():
        names = [entry.name for entry in entries if entry.source == "GROUP"]
        keys = dict.fromkeys((*names, *author_keys(names)))
        with_authors.append(ConfigResource(ConfigResourceType.GROUP, resource.name, keys))
    settings = {
        resource.name: {entry.name: entry.value for entry in entries if entry.source == "GROUP"}
        for resource, entries in (await admin.describe_configs(with_authors)).items()
    }
    return {name: own for name, own in settings.items() if own}


async def restore_cluster_settings(admin: AsyncAdmin, manifest: Manifest, restored: Restored) -> None:
    """Sets the cluster-wide settings. This cluster may lack a listener, which is no reason to give up."""
    of_listeners = {name: value for name, value in manifest.settings.items() if name.startswith(_OF_A_LISTENER)}
    others = {name: value for name, value in manifest.settings.items() if name not in of_listeners}
    if others:
        await admin.alter_configs([ConfigResource(ConfigResourceType.BROKER, "", others)])
    for name, value in of_listeners.items():
        await _try_to_set(admin, ConfigResource(ConfigResourceType.BROKER, "", {name: value}), restored)


def settings_of_readers(manifest: Manifest, topics: Collection[str]) -> Mapping[str, Mapping[str, str]]:
    """Returns the saved settings of the groups that read these topics, or of all groups if no topic is given."""
    if not topics:
        return manifest.group_settings
    readers = manifest.groups_that_read(topics)
    return {group_id: own for group_id, own in manifest.group_settings.items() if group_id in readers}


async def restore_settings(admin: AsyncAdmin, saved: Mapping[str, Mapping[str, str]], restored: Restored) -> None:
    """Restores these settings, by group id. A group that already has settings in the cluster keeps them."""
    there = await admin.list_config_resources([ConfigResourceType.GROUP]) if saved else []
    for name in sorted(saved.keys() - {resource.name for resource in there}):
        await _try_to_set(admin, ConfigResource(ConfigResourceType.GROUP, name, safe_to_copy(saved[name])), restored)
        if warning := unknown_author_warning(name, saved[name]):
            restored.unknown_authors.append(warning)


async def mark_job_topic(admin: AsyncAdmin, topic: str, restored: Restored) -> None:
    """Gives a topic the mark of a queue's setup. A cluster whose upgrade is not finalized refuses it."""
    await _try_to_set(admin, ConfigResource(ConfigResourceType.TOPIC, topic, {KEEPS_JOBS: "true"}), restored)


async def _try_to_set(admin: AsyncAdmin, resource: ConfigResource, restored: Restored) -> None:
    """Notes a refusal and goes on, because this cluster may have other limits."""
    try:
        await admin.alter_configs([resource])
    except KafkaError as error:
        if error.retriable or isinstance(error, KafkaTimeoutError):
            raise
        restored.settings_refused.append(f"{_WORDS[resource.resource_type]} {error}")
