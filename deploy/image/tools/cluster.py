"""The tools that health checks call to see whether a cluster answers."""

import argparse
import sys
from collections.abc import Sequence
from typing import Final

from kio.schema.api_versions.v0.request import ApiVersionsRequest
from kio.schema.api_versions.v0.response import ApiVersionsResponse
from kio.schema.describe_quorum.v1 import request as quorum
from kio.schema.describe_quorum.v1.response import DescribeQuorumResponse
from kio.schema.index import api_key_map
from kio.schema.list_groups.v3.request import ListGroupsRequest
from kio.schema.list_groups.v3.response import ListGroupsResponse
from kio.schema.types import TopicName
from kio.static.primitive import i32

from ....kafka_client.connection import Connection, check, connect
from .options import add_connection_options, settings_from

_API_VERSIONS_WAIT_MS: Final = 5000  # as in Kafka, where this tool has a much shorter timeout than the others


def main(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> None:
    """Print the id of the cluster."""
    add_connection_options(parser, "--config", "-c")
    parser.add_argument("-b", dest="bootstrap_server", help=argparse.SUPPRESS)
    parser.add_argument("command", choices=["cluster-id"])
    with connect(settings_from(parser.parse_args(arguments))) as connection:
        print(f"Cluster ID: {connection.cluster.cluster_id}")


def api_versions(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> None:
    """Print the requests that each broker serves."""
    add_connection_options(parser)
    with connect(settings_from(parser.parse_args(arguments)), wait_ms=_API_VERSIONS_WAIT_MS) as connection:
        for broker in sorted(connection.cluster.brokers, key=lambda broker: broker.node_id):
            print(f"{broker.host}:{broker.port} (id: {broker.node_id} rack: {broker.rack or 'null'}) -> ", end="")
            try:
                with connection.to_broker(broker.node_id) as own:
                    print("(", ",\n".join(_api_lines(own)), ")", sep="\n")
            except OSError as error:  # as in Kafka, this is not a failure: the address may be meant for clients outside
                print(f"ERROR: {error}")


def metadata_quorum(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> None:
    """Print the state of the controllers. `klamm controller` changes them."""
    add_connection_options(parser)
    parser.add_argument("command", choices=["describe"])
    parser.add_argument("--status", action="store_true", required=True)
    topic = quorum.TopicData(
        topic_name=TopicName("__cluster_metadata"), partitions=(quorum.PartitionData(partition_index=i32(0)),)
    )
    with connect(settings_from(parser.parse_args(arguments))) as connection:
        response = connection.call(quorum.DescribeQuorumRequest(topics=(topic,)), DescribeQuorumResponse)
    check(response)
    state = response.topics[0].partitions[0]
    check(state)
    for name, value in (
        ("ClusterId", connection.cluster.cluster_id),
        ("LeaderId", state.leader_id),
        ("LeaderEpoch", state.leader_epoch),
        ("HighWatermark", state.high_watermark),
        ("CurrentVoters", f"[{','.join(str(voter.replica_id) for voter in state.current_voters)}]"),
        ("CurrentObservers", f"[{','.join(str(observer.replica_id) for observer in state.observers)}]"),
    ):
        print(f"{name + ':':24}{value}")


def consumer_groups(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> None:
    """List the groups. `klamm groups` describes them, and resets their offsets."""
    add_connection_options(parser)
    parser.add_argument("--list", action="store_true", required=True)
    with connect(settings_from(parser.parse_args(arguments))) as connection:
        for broker in connection.cluster.brokers:
            with connection.to_broker(broker.node_id) as own:
                response = own.call(ListGroupsRequest(), ListGroupsResponse)
            check(response, f"broker {broker.node_id}")
            sys.stdout.writelines(f"{group.group_id}\n" for group in response.groups)


def _api_lines(connection: Connection) -> list[str]:
    response = connection.call(ApiVersionsRequest(), ApiVersionsResponse)
    check(response)
    lines = []
    for api in response.api_keys:
        name = api_key_map.get(api.api_key, "unknown").title().replace("_", "")
        versions = " to ".join(map(str, dict.fromkeys((api.min_version, api.max_version))))
        lines.append(f"\t{name}({api.api_key}): {versions} [usable: {api.max_version}]")
    return lines
