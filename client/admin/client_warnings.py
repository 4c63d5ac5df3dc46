"""The method of Admin and AsyncAdmin for warnings about clients. Apache Kafka has none like it."""

from collections.abc import Mapping
from dataclasses import dataclass

from ...proto import broker_pb2 as pb
from ...proto.client_warnings.catalog import ClientWarning
from ...proto.errors import KafkaError
from ..config import CommonConfig
from ..network.cluster_client import ClusterClient
from ..network.every_broker import ask_each_broker_once


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientWarningInfo(ClientWarning):
    """One kind of mistake by one client id, across all brokers. Message and host are from its last occurrence."""

    host: str
    count: int
    """How often the brokers have noticed it. For some kinds, they look only at a sample of the requests."""
    first_time_ms: int
    last_time_ms: int
    brokers: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class ClientWarningList:
    """The warnings, the most recent first, and the brokers whose warnings are missing."""

    warnings: tuple[ClientWarningInfo, ...]
    unanswered: Mapping[int, str]
    """By broker id, the reason why a live broker did not respond."""


class AsyncClientWarningAdmin:
    """A part of `AsyncAdmin`."""

    _config: CommonConfig

    def _client(self) -> ClusterClient:
        raise NotImplementedError

    async def list_client_warnings(self) -> ClientWarningList:
        """Returns the mistakes of clients that the running brokers have noticed in the last 24 hours.

        Warnings that name a topic or group which this user may not describe are left out.

        :raises ClusterAuthorizationFailedError: the user may not describe the cluster
        """
        request = pb.ListClientWarningsRequest()
        timeout_ms = self._config.request_timeout_ms
        return joined(await ask_each_broker_once(self._client(), "ListClientWarnings", request, timeout_ms))


def joined(responses: Mapping[int, pb.ListClientWarningsResponse | KafkaError]) -> ClientWarningList:
    """Merges the warnings that several brokers gave for the same kind and client id."""
    alike: dict[tuple[str, str], dict[int, pb.ClientWarningDescription]] = {}
    for broker_id, response in responses.items():
        for warning in () if isinstance(response, KafkaError) else response.warnings:
            alike.setdefault((warning.kind, warning.client_id), {})[broker_id] = warning
    return ClientWarningList(
        tuple(sorted(map(_info, alike.values()), key=lambda warning: -warning.last_time_ms)),
        {broker_id: str(error) for broker_id, error in responses.items() if isinstance(error, KafkaError)},
    )


def _info(by_broker: Mapping[int, pb.ClientWarningDescription]) -> ClientWarningInfo:
    last = max(by_broker.values(), key=lambda warning: warning.last_time_ms)
    return ClientWarningInfo(
        kind=last.kind,
        client=last.client_id,
        library=last.library,
        message=last.message,
        remedy=last.remedy,
        topic=last.topic or None,
        group=last.group_id or None,
        host=last.host,
        count=sum(warning.count for warning in by_broker.values()),
        first_time_ms=min(warning.first_time_ms for warning in by_broker.values()),
        last_time_ms=last.last_time_ms,
        brokers=tuple(by_broker),
    )
