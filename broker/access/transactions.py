"""Checks a client's permissions on transactions.

Producers need WRITE on the transactional id, and permissions on the topics and groups that it is used with.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from ...cluster.security.acls import Operation, ResourceType
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerId, ProducerEpoch, ProducerId
from ..coordination.client_connection import ClientConnection
from ..transactions.marker_writer import EndedTransaction
from ..transactions.requests import (
    AddPartitionsRequest,
    EndTransactionRequest,
    InitProducerIdRequest,
    ProducerResult,
    TransactionDescription,
    TransactionFilter,
    TransactionList,
)
from .failed_requests import reports_failures

if TYPE_CHECKING:
    from ..transactions.coordinator import TransactionCoordinator
    from ..transactions.marker_writer import MarkerWriter
    from ..transactions.producer_session import ProducerSession
    from .client import Client


@reports_failures("transaction-requests")
class ClientTransactions:
    """Has the methods of `TransactionCoordinator` and `MarkerWriter` that clients may call."""

    __slots__ = ("_client", "_transactions", "_writer")

    def __init__(self, transactions: TransactionCoordinator, writer: MarkerWriter, client: Client) -> None:
        self._transactions = transactions
        self._writer = writer
        self._client = client

    async def find(self, transactional_id: str) -> BrokerId | ErrorCode:
        error = self._error(Operation.DESCRIBE, transactional_id)
        return error or await self._transactions.find(transactional_id)

    def _error(self, operation: Operation, transactional_id: str) -> ErrorCode:
        return self._client.transactional_id_error(operation, transactional_id)

    def idempotence_error(self) -> ErrorCode:
        """Checks that the client may write with a producer id but without a transaction: to any topic, or to none."""
        client = self._client
        if client.may(Operation.IDEMPOTENT_WRITE, ResourceType.CLUSTER, audited=False):
            return ErrorCode.NONE
        if client.authorizer.allows_any(client.identity, Operation.WRITE, ResourceType.TOPIC):
            return ErrorCode.NONE
        client.may(Operation.IDEMPOTENT_WRITE, ResourceType.CLUSTER)  # for the audit trail
        return ErrorCode.CLUSTER_AUTHORIZATION_FAILED

    async def init_producer_id(self, request: InitProducerIdRequest) -> ProducerResult:
        request = replace(request, user=self._client.identity.owner)
        error = self._error(Operation.WRITE, request.transactional_id)
        return ProducerResult(error) if error else await self._transactions.init_producer_id(request)

    async def end(self, request: EndTransactionRequest) -> ProducerResult:
        error = self._error(Operation.WRITE, request.transactional_id)
        return ProducerResult(error) if error else await self._transactions.end(request)

    async def attend(self, session: ProducerSession) -> ErrorCode:
        """Serves a producer's stream if the client has the permission; see `TransactionCoordinator.attend`.

        The end of such a stream can abort the open transaction.
        """
        error = self._error(Operation.WRITE, session.transactional_id)
        return error or await self._transactions.attend(session)

    def record_heartbeat(self, session: ProducerSession) -> None:
        """Heartbeats of a client that has lost its permission do not count. So the end of its stream aborts nothing."""
        if not self._error(Operation.WRITE, session.transactional_id):
            self._transactions.record_heartbeat(session)

    async def add_partitions(self, request: AddPartitionsRequest) -> Sequence[ErrorCode]:
        """Adds all partitions to the transaction, or none if the client may not write to one of them."""
        error = self._error(Operation.WRITE, request.transactional_id)
        if error:
            return [error] * len(request.partitions)
        allowed = self._client.topics(Operation.WRITE, (partition.topic for partition in request.partitions))
        if all(partition.topic in allowed for partition in request.partitions):
            return await self._transactions.add_partitions(request)
        return [
            ErrorCode.OPERATION_NOT_ATTEMPTED if partition.topic in allowed else ErrorCode.TOPIC_AUTHORIZATION_FAILED
            for partition in request.partitions
        ]

    async def add_group(
        self,
        transactional_id: str,
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        group_id: str,
        connection: ClientConnection | None = None,
    ) -> ErrorCode:
        return (
            self._error(Operation.WRITE, transactional_id)
            or self._client.group_error(Operation.READ, group_id)
            or await self._transactions.add_group(transactional_id, producer_id, producer_epoch, group_id, connection)
        )

    # --- operators -------------------------------------------------------------------------------------------

    async def describe(self, transactional_ids: Sequence[str]) -> Sequence[TransactionDescription]:
        """Describes transactions. Partitions of topics that the client may not see are left out."""
        client = self._client
        if client.is_free:
            return await self._transactions.describe(transactional_ids)
        refused = {
            transactional_id: error
            for transactional_id in transactional_ids
            if (error := client.transactional_id_error(Operation.DESCRIBE, transactional_id))
        }
        descriptions = iter(
            await self._transactions.describe(
                [transactional_id for transactional_id in transactional_ids if transactional_id not in refused]
            )
        )
        return [
            TransactionDescription(transactional_id, refused[transactional_id])
            if transactional_id in refused
            else self._visible_part(next(descriptions))
            for transactional_id in transactional_ids
        ]

    def _visible_part(self, described: TransactionDescription) -> TransactionDescription:
        names = (partition.topic for partition in described.partitions)
        visible = self._client.topics(Operation.DESCRIBE, names, audited=False)
        return replace(
            described, partitions=tuple(partition for partition in described.partitions if partition.topic in visible)
        )

    async def list(self, wanted: TransactionFilter) -> TransactionList:
        """Lists transactions. Transactional ids that the client may not see are left out."""
        listed = await self._transactions.list(wanted)
        if self._client.is_free:
            return listed
        kind = ResourceType.TRANSACTIONAL_ID
        return replace(
            listed,
            transactions=tuple(
                transaction
                for transaction in listed.transactions
                if self._client.may(Operation.DESCRIBE, kind, transaction.transactional_id, audited=False)
            ),
        )

    async def write_markers(self, transactions: Sequence[EndedTransaction]) -> Sequence[ErrorCode]:
        """Writes markers for an operator who ends hanging transactions.

        It needs ALTER on the cluster, or CLUSTER_ACTION as in older Kafkas.
        """
        may = self._client.may
        cluster = ResourceType.CLUSTER
        if may(Operation.CLUSTER_ACTION, cluster, audited=False) or may(Operation.ALTER, cluster):
            return await self._writer.write(transactions)
        return [ErrorCode.CLUSTER_AUTHORIZATION_FAILED] * sum(
            len(transaction.partitions) for transaction in transactions
        )
