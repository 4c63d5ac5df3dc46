"""The gRPC call that lists this broker's warnings about clients."""

from __future__ import annotations

from ...cluster.security.acls import Operation, ResourceType
from ...proto.broker_pb2 import ListClientWarningsRequest, ListClientWarningsResponse
from ..access.client import Client
from ..access.client_warnings import Finding
from .clients import ServedParts
from .errors import Context, abort_without

_NAMES = {"topic": ResourceType.TOPIC, "other_topic": ResourceType.TOPIC, "group": ResourceType.GROUP}
"""The facts of a finding that not everybody may know."""


class ClientWarningCalls:
    """A part of the service Broker."""

    _parts: ServedParts

    async def ListClientWarnings(self, _: ListClientWarningsRequest, context: Context) -> ListClientWarningsResponse:
        """Needs Describe on the cluster. Leaves out warnings with a topic or group that the client may not see."""
        client = self._parts.seen_by(context).rights
        if not client.may(Operation.DESCRIBE, ResourceType.CLUSTER):
            await abort_without(context, Operation.DESCRIBE)
        response = ListClientWarningsResponse()
        for finding in self._parts.client_warnings.current():
            if _may_see(client, finding):
                warning = finding.warning
                response.warnings.add(
                    kind=warning.kind,
                    client_id=warning.client,
                    library=warning.library,
                    host=finding.host,
                    message=warning.message,
                    remedy=warning.remedy,
                    topic=warning.topic,
                    group_id=warning.group,
                    count=finding.count,
                    first_time_ms=finding.first_ms,
                    last_time_ms=finding.last_ms,
                )
        return response


def _may_see(client: Client, finding: Finding) -> bool:
    return all(
        client.may(Operation.DESCRIBE, resource_type, finding.facts[fact], audited=False)
        for fact, resource_type in _NAMES.items()
        if fact in finding.facts
    )
