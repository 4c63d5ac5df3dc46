"""Says which of the settings that DescribeConfigs reports are set on the resource itself. Pure."""

from typing import Final

from . import metadata_pb2 as pb

_OWN_SOURCES: Final[dict[int, str]] = {
    pb.CONFIG_RESOURCE_TOPIC: "TOPIC",
    pb.CONFIG_RESOURCE_BROKER: "BROKER",
    pb.CONFIG_RESOURCE_BROKER_LOGGER: "LOGGER",
    pb.CONFIG_RESOURCE_GROUP: "GROUP",
}


def is_own_source(source: str, resource_type: int, name: str) -> bool:
    """Returns True if a value from this source is set on the resource. The broker "" stands for the whole cluster."""
    if resource_type == pb.CONFIG_RESOURCE_BROKER and not name:
        return source == "CLUSTER"
    return source == _OWN_SOURCES.get(resource_type)
