"""The methods of Admin and AsyncAdmin for transactions (KIP-664). Their names follow kafka-python.

A consumer with `isolation_level="read_committed"` cannot read past the first record of an open transaction. These
methods find the owner of such a transaction, and can end it.
"""

from collections.abc import Collection, Iterable, Sequence
from functools import partial
from typing import Final
from uuid import uuid4

from ...proto import broker_pb2 as pb
from ...proto import command_pb2 as cmd
from ...proto.errors import (
    ErrorCode,
    InvalidRequestError,
    TransactionalIdAuthorizationFailedError,
    TransactionalIdNotFoundError,
    error_for,
)
from ...proto.identifiers import NONE_ID, TopicPartition
from ..network.cluster_client import ClusterClient
from ..network.coordinator import CoordinatorClient
from ..network.every_broker import ask_every_broker
from ..network.leader import with_leader
from ..structs import (
    AbortTransactionSpec,
    OpenTransaction,
    Partition,
    ProducerState,
    TransactionDescription,
    TransactionListing,
)
from .batching import ask_in_batches
from .groups import AsyncGroupAdmin

_CALL_TIMEOUT_MS: Final = 3000
_MARKER_TIMEOUT_MS: Final = 6000
"""A leader waits for up to 5 s until the replicas have the marker."""
_TIMEOUT_AFTER_FENCING_MS: Final = 1
"""A transactional id always has a transaction timeout. Every cluster allows this one. The next producer replaces it."""
_CAN_END: Final = ("Ongoing", "PrepareCommit", "PrepareAbort")


class AsyncTransactionAdmin(AsyncGroupAdmin):
    """The methods of AsyncAdmin for transactions."""

    async def list_transactions(
        self,
        state_filters: Collection[str] = (),
        producer_id_filters: Collection[int] = (),
        duration_filter_ms: int = 0,
        transactional_id_pattern: str = "",
    ) -> list[TransactionListing]:
        """Returns the transactional ids that pass all filters, sorted, each with its producer id and state.

        Example:

            from klamm.client import Admin, Producer

            with Producer(transactional_id="shop-1") as producer, Admin() as admin:
                producer.init_transactions()
                for transaction in admin.list_transactions():
                    print(transaction.transactional_id, transaction.state)

        :param state_filters: list only ids in these states, such as "Ongoing" or "CompleteCommit". The default is all.
        :param producer_id_filters: list only those with these producer ids. The default is all.
        :param duration_filter_ms: list only those whose transaction has been open for more than this many milliseconds.
            With 0, there is no such filter.
        :param transactional_id_pattern: a regular expression of RE2 that must match the whole id. "" matches all.
        :raises InvalidRegularExpressionError: the pattern is not valid
        :raises KafkaTimeoutError: a broker could not answer within `request_timeout_ms`
        """
        request = pb.ListTransactionsRequest(
            states=list(state_filters),
            producer_ids=list(producer_id_filters),
            running_longer_than_ms=duration_filter_ms,
            transactional_id_pattern=transactional_id_pattern,
        )
        responses: dict[int, pb.ListTransactionsResponse] = await ask_every_broker(
            self._client(), "ListTransactions", request, "transactions", self._config.request_timeout_ms
        )
        transactions = {
            entry.transactional_id: entry for response in responses.values() for entry in response.transactions
        }
        return sorted(
            TransactionListing(entry.transactional_id, entry.producer_id, entry.state)
            for entry in transactions.values()
        )

    async def describe_transactions(self, transactional_ids: Iterable[str]) -> dict[str, TransactionDescription]:
        """Returns the state, the producer and the partitions of each transactional id.

        :param transactional_ids: the `transactional_id` of each producer to look up
        :raises TransactionalIdNotFoundError: an id does not exist
        """
        return await ask_in_batches(
            transactional_ids,
            lambda first, others: self._with_coordinator(
                first, "description", _describe, is_transactional=True, others=others
            ),
        )

    async def fence_producers(self, transactional_ids: Iterable[str]) -> None:
        """Aborts the open transactions of these transactional ids, and stops the producers that use them.

        Those producers get a `ProducerFencedError`. After an error for one id, the ids before it are fenced.

        :param transactional_ids: the `transactional_id` of each producer to stop
        :raises TransactionalIdAuthorizationFailedError: the user may not use one of the ids
        :raises KafkaTimeoutError: a coordinator did not finish within `request_timeout_ms`
        """
        for name in transactional_ids:
            request = pb.InitProducerIdRequest(
                producer_id=NONE_ID,
                producer_epoch=NONE_ID,
                transactional_id=name,
                transaction_timeout_ms=_TIMEOUT_AFTER_FENCING_MS,
            )

            async def fence(client: CoordinatorClient, request: pb.InitProducerIdRequest = request) -> None:
                response: pb.InitProducerIdResponse = await client.call("InitProducerId", request)
                _raise(response.error_code, response.error_message, f"transactional id {client.name!r}")

            await self._with_coordinator(name, "fencing", fence, is_transactional=True)

    async def describe_producers(self, partitions: Iterable[Partition]) -> dict[TopicPartition, list[ProducerState]]:
        """Returns the idempotent and transactional producers that the leaders of these partitions know.

        :param partitions: `TopicPartition` objects, or (topic, number) tuples
        :raises UnknownTopicOrPartitionError: a topic still does not exist after `request_timeout_ms`
        :raises LeaderNotAvailableError: a partition still has no leader after that time, or its topic lacks it
        """
        wanted = [TopicPartition(*partition) for partition in partitions]
        if not wanted:
            return {}
        cluster = self._client()
        topics = {partition.topic for partition in wanted}
        timeout_ms = await cluster.refresh_within(self._config.request_timeout_ms, topics)
        return await ask_in_batches(
            wanted,
            lambda first, others: with_leader(
                cluster, first, partial(_describe_producers, cluster, first, others), timeout_ms
            ),
        )

    async def list_open_transactions(self) -> list[OpenTransaction]:
        """Returns the transactions that are open at the moment, by partition, the oldest first. Those that block
        consumers for long belong to dead producers, or hang because no coordinator knows them any more.
        """
        timeout_ms = self._config.request_timeout_ms
        responses: dict[int, pb.DescribeProducersResponse] = await ask_every_broker(
            self._client(), "DescribeProducers", pb.DescribeProducersRequest(), "open transactions", timeout_ms
        )
        open_producers = [
            (described, producer)
            for response in responses.values()
            for described in response.partitions
            for producer in described.producers
            if producer.transaction_start_offset >= 0
        ]
        owners = await self._owners({producer.producer_id for _, producer in open_producers})
        transactions = []
        sees_all = None
        for described, producer in open_producers:
            topic_partition = TopicPartition(described.topic, described.partition)
            owner = owners.get(producer.producer_id)
            if owner is not None and topic_partition not in owner.topic_partitions:
                owner = None
            if owner is None and not await self._is_still_open(topic_partition, producer):
                continue  # it ended between the requests
            if owner is None and sees_all is None:
                sees_all = await self._may_describe_all()
            topic = self._client().cache.topic(described.topic)
            transactions.append(
                OpenTransaction(
                    topic_partition,
                    producer.transaction_start_offset,
                    described.last_stable_offset,
                    described.high_watermark,
                    _producer(producer),
                    owner,
                    is_hidden=owner is None and not sees_all,
                    is_copied=topic is not None and topic.is_copy,
                )
            )
        return sorted(transactions, key=lambda entry: (entry.since_ms, entry.topic_partition))

    async def _is_still_open(self, topic_partition: TopicPartition, producer: pb.ActiveProducer) -> bool:
        described = await self.describe_producers([topic_partition])
        known = {entry.producer_id: entry for entry in described[topic_partition]}.get(producer.producer_id)
        return known is not None and known.current_transaction_start_offset == producer.transaction_start_offset

    async def _may_describe_all(self) -> bool:
        """Returns True if this client may describe all transactional ids.

        Lists silently omit those that it may not see, so this asks for an id that does not exist.
        """
        try:
            await self.describe_transactions([str(uuid4())])
        except TransactionalIdAuthorizationFailedError:
            return False
        except TransactionalIdNotFoundError:
            pass
        return True

    async def _owners(self, producer_ids: set[int]) -> dict[int, TransactionDescription]:
        """Returns the transactions that their coordinators will end, by producer id."""
        if not producer_ids:
            return {}
        listed = await self.list_transactions(_CAN_END, sorted(producer_ids))
        described = await self.describe_transactions(entry.transactional_id for entry in listed)
        return {entry.producer_id: entry for entry in described.values()}

    async def abort_transaction(self, spec: AbortTransactionSpec) -> None:
        """Aborts a transaction in one partition, without its coordinator. Use it only for transactions that hang (see
        `OpenTransaction.is_hanging`): in any other case, a part of the transaction could be lost. `fence_producers`
        aborts the whole transaction.

        It also ends a transaction that was copied from another cluster, both before and after the topic is promoted.
        The marker takes an offset, so nothing more can be copied to that partition.

        :param spec: the partition and the producer, usually the `abort_spec` of an `OpenTransaction`
        :raises InvalidProducerEpochError: the partition has seen a newer epoch of this producer
        :raises TransactionCoordinatorFencedError: the partition has seen a newer epoch of its coordinator
        :raises ClusterAuthorizationFailedError: the user lacks Alter on the cluster
        """

        topic_partition = TopicPartition(*spec.topic_partition)
        cluster = self._client()

        async def abort(leader_id: int) -> None:
            request = pb.AbortTransactionRequest(
                partition=_reference(topic_partition),
                producer_id=spec.producer_id,
                producer_epoch=spec.producer_epoch,
                coordinator_epoch=spec.coordinator_epoch,
            )
            response: pb.AbortTransactionResponse = await cluster.call_broker(
                leader_id, "AbortTransaction", request, _MARKER_TIMEOUT_MS, grows=True
            )
            _raise(response.error_code, response.error_message, str(topic_partition))

        timeout_ms = await cluster.refresh_within(self._config.request_timeout_ms, (topic_partition.topic,))
        await with_leader(cluster, topic_partition, abort, timeout_ms)


async def _describe_producers(
    cluster: ClusterClient, first: TopicPartition, others: Sequence[TopicPartition], leader_id: int
) -> dict[TopicPartition, list[ProducerState]]:
    """Asks about the first partition, and adds those of the others that its leader describes without an error."""
    led = [name for name in others if (leader := cluster.cache.leader_of(name)) and leader.broker_id == leader_id]
    request = pb.DescribeProducersRequest(partitions=map(_reference, [first, *led]))
    try:
        response: pb.DescribeProducersResponse = await cluster.call_broker(
            leader_id, "DescribeProducers", request, _CALL_TIMEOUT_MS, grows=True
        )
    except InvalidRequestError:  # together they have more producers than a response may have
        if not led:
            raise
        return await _describe_producers(cluster, first, led[: len(led) // 2], leader_id)
    producers = {}
    for described in response.partitions:
        partition = TopicPartition(described.topic, described.partition)
        if partition == first:
            _raise(described.error_code, described.error_message, str(first))
        if not described.error_code:
            producers[partition] = [_producer(entry) for entry in described.producers]
    return producers


async def _describe(client: CoordinatorClient) -> dict[str, TransactionDescription]:
    """Describes the client's id, and those of the others that its coordinator describes without an error."""
    await client.find()
    response: pb.DescribeTransactionsResponse = await client.call(
        "DescribeTransactions", pb.DescribeTransactionsRequest(transactional_ids=client.coordinated)
    )
    entries = {entry.transactional_id: entry for entry in response.transactions}
    own = entries[client.name]
    _raise(own.error_code, own.error_message, f"transactional id {client.name!r}")
    return {name: _description(entry, client) for name, entry in entries.items() if not entry.error_code}


def _description(entry: pb.DescribedTransaction, client: CoordinatorClient) -> TransactionDescription:
    return TransactionDescription(
        entry.transactional_id,
        entry.state,
        entry.producer_id,
        entry.producer_epoch,
        entry.timeout_ms,
        entry.start_time_ms if entry.start_time_ms >= 0 else None,
        tuple(sorted(TopicPartition(added.topic, added.partition) for added in entry.partitions)),
        entry.client_id,
        entry.client_host,
        str(client.address or ""),
    )


def _producer(entry: pb.ActiveProducer) -> ProducerState:
    start = entry.transaction_start_offset
    return ProducerState(
        entry.producer_id,
        entry.producer_epoch,
        entry.last_sequence,
        entry.last_timestamp_ms,
        entry.coordinator_epoch,
        start if start >= 0 else None,
    )


def _reference(topic_partition: TopicPartition) -> cmd.TopicPartitionReference:
    return cmd.TopicPartitionReference(topic=topic_partition.topic, partition=topic_partition.partition)


def _raise(error_code: int, message: str, what: str) -> None:
    if error_code:
        code = ErrorCode.of(error_code)
        raise error_for(code, f"{what}: {message or code.message}")
