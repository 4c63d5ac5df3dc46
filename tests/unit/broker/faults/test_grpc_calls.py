"""How calls at the gRPC listener are recorded and refused."""

import re
from typing import Any

import pytest
from google.protobuf import text_format
from google.protobuf.message_factory import GetMessageClass
from klamm.broker.faults.grpc_calls import UnaryCall
from klamm.broker.faults.grpc_context import EndedCall
from klamm.broker.faults.grpc_messages import APIS
from klamm.faults.fault_rule import Action, FaultRule, Selector
from klamm.faults.seen_request import SeenRequest
from klamm.proto import broker_pb2 as pb
from klamm.proto.errors import ErrorCode

METHODS = pb.DESCRIPTOR.services_by_name["Broker"].methods_by_name
ERROR = "UNKNOWN_SERVER_ERROR"


class Broker:
    """Answers each entry of a request without an error."""

    def __init__(self, method: str, request: str = "") -> None:
        self.api = APIS[method]
        self.request = text_format.Parse(request, GetMessageClass(METHODS[method].input_type)())
        self.call = UnaryCall(self.api, self.request, self._handle)
        self.served: list[Any] = []

    async def _handle(self, request: Any) -> Any:
        self.served.append(request)
        response = self.api.response_class()
        for topic, partition in map(self.api.place, self.api.asked(request)):
            entry = self.api.answered(response).add()
            for field, value in (("topic", topic), ("name", topic), ("partition", partition)):
                if hasattr(entry, field):
                    setattr(entry, field, value)
        return response

    async def refuse(
        self, error: str = ERROR, *, after_work: bool = False, whole: bool = False, **selector: Any
    ) -> Any:
        rule = FaultRule(Selector(**selector), Action(kind="error", error=error, whole_response=whole))
        assert self.call.can_fail(rule)

        return self.call.with_error(await self.call.start(), rule) if after_work else await self.call.refuse(rule)

    def seen(self, response: Any) -> SeenRequest:
        known: dict[str, Any] = {"began": 0, "answered": None, "broker": 1, "connection": 1, "version": None}
        return self.call.describe(SeenRequest(**known, api=self.api.name, client="", **self.call.fields()), response)


def test_only_calls_that_kafka_lacks_are_left_out() -> None:
    left_out = set(METHODS) - set(APIS) - {"Produce", "ProduceStream", "FetchStream"}
    own = "SetAside|Digest|Damaged|ProducerSession|Maintenance|Warning|Connections|Rights|Traffic|portScram|Copy$"
    own += "|ReplaceSecret|TakeCut"
    unnamed = [name for name in left_out if not re.search(own, name)]
    assert unnamed == [], "give them the names of Kafka's requests in grpc_messages.py, or list them here"


@pytest.mark.parametrize("after_work", [False, True])
async def test_every_call_can_be_refused_and_is_recorded_with_its_error(after_work: bool) -> None:
    for method in APIS:
        broker = Broker(method)
        if broker.api.request_entries:
            entries = broker.api.asked(broker.request)
            entries.add() if hasattr(entries, "add") else entries.append("name")
        response = await broker.refuse(after_work=after_work)
        assert broker.seen(response).error == ERROR, method
        assert bool(broker.served) == (after_work or method == "GetMetadata"), method


@pytest.mark.parametrize("after_work", [False, True])
async def test_the_other_partitions_are_served_and_keep_their_order(after_work: bool) -> None:
    offsets = " ".join(f'offsets {{ topic: "orders" partition: {number} offset: 5 }}' for number in (2, 0, 1))
    broker = Broker("CommitTransactionOffsets", f'transactional_id: "t" offsets {{ group_id: "g" {offsets} }}')
    response = await broker.refuse(partition=0, after_work=after_work)
    assert [(each.partition, each.error_code) for each in response.partitions] == [(2, 0), (0, -1), (1, 0)]
    assert [each.partition for each in broker.served[0].offsets.offsets] == ([2, 0, 1] if after_work else [2, 1])
    seen = broker.seen(response)
    assert (seen.api, seen.group, seen.transactional_id) == ("TxnOffsetCommit", "g", "t")
    assert [(each.offset, each.error) for each in seen.partitions] == [(5, None), (5, ERROR), (5, None)]


async def test_a_refused_fetch_does_not_wait_and_has_no_offsets() -> None:
    broker = Broker("Fetch", 'max_wait_ms: 500 partitions { topic: "orders" } partitions { topic: "invoices" }')
    refused, _ = (await broker.refuse(topic="orders")).partitions
    assert (broker.served[0].max_wait_ms, refused.high_watermark, refused.diverging_epoch_end_offset) == (0, -1, -1)


async def test_an_error_for_the_whole_response_goes_where_a_real_broker_puts_it() -> None:
    fetched = await Broker("OffsetFetch", 'partitions { topic: "orders" }').refuse(whole=True)
    assert (fetched.error_code, len(fetched.partitions)) == (-1, 0)
    committed = await Broker("OffsetCommit", 'offsets { topic: "a" } offsets { topic: "b" }').refuse(
        whole=True, topic="a"
    )
    assert [each.error_code for each in committed.partitions] == [-1, -1]
    created = await Broker("CreateTopics", 'command { topics { name: "orders" } }').refuse("NOT_CONTROLLER")
    assert isinstance(created, EndedCall) and created.error is ErrorCode.NOT_CONTROLLER


async def test_a_search_for_a_coordinator_names_a_group_or_a_transactional_id() -> None:
    for kind, names in (("GROUP", ("a", None)), ("TRANSACTION", (None, "a"))):
        broker = Broker("FindCoordinator", f'group_ids: "a" coordinator_type: {kind}')
        response = await broker.refuse("COORDINATOR_NOT_AVAILABLE")
        seen = broker.seen(response)
        assert (seen.group, seen.transactional_id, seen.partitions) == (*names, ())
        assert (response.coordinators[0].group_id, response.coordinators[0].broker_id) == ("a", -1)


def test_metadata_without_topics_has_no_place_for_an_error() -> None:
    rule = FaultRule(Selector(), Action(kind="error", error=ERROR, whole_response=True))
    assert not Broker("GetMetadata").call.can_fail(rule)
