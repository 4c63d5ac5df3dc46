"""Each way in which `Admin` reaches a broker keeps trying until its timeout."""

import asyncio
from contextlib import AsyncExitStack

import pytest
from klamm.client import AbortTransactionSpec, AsyncAdmin, KafkaError, NewTopic, RetriableError, TopicPartition
from klamm.client.admin.records import removal_marks
from simulator.lone_client import simulate_client
from simulator.topic_creation import create_topics

pytestmark = pytest.mark.job("sdk")

ORDERS = TopicPartition("orders", 0)
CALLS = {
    "list_offsets": lambda admin, _: admin.list_offsets({ORDERS: -1}),
    "describe_tiers": lambda admin, _: admin.describe_tiers([ORDERS]),
    "removal_marks": lambda admin, _: removal_marks(admin, [ORDERS]),
    "delete_records": lambda admin, _: admin.delete_records({ORDERS: 0}),
    "describe_producers": lambda admin, _: admin.describe_producers([ORDERS]),
    "abort_transaction": lambda admin, _: admin.abort_transaction(AbortTransactionSpec(ORDERS, 7, 0, 0)),
    "list_consumer_groups": lambda admin, _: admin.list_consumer_groups(),
    "list_transactions": lambda admin, _: admin.list_transactions(),
    "describe_log_dirs": lambda admin, _: admin.describe_log_dirs(),
    "list_connections": lambda admin, _: admin.list_connections(),
    "describe_traffic": lambda admin, _: admin.describe_traffic(),
    "describe_cluster of one broker": lambda admin, broker_id: admin.describe_cluster(broker_id=broker_id),
    "list_topics": lambda admin, _: admin.list_topics(),
    "list_consumer_group_offsets": lambda admin, _: admin.list_consumer_group_offsets("billing"),
}


async def outcome_of(call):
    """Returns the class of the result or of the error."""
    try:
        return type(await call)
    except KafkaError as error:
        return type(error)


def play(story):
    """`story` gets the only broker, a function that makes all calls at once, and one of their admin clients."""

    async def client(settings, world):
        [(broker_id, broker)] = world.brokers.items()
        await create_topics(world.bootstrap_servers, [NewTopic("orders", 1, 1)])
        async with AsyncExitStack() as stack:
            admins = {name: await stack.enter_async_context(AsyncAdmin(**settings)) for name in CALLS}

            async def outcomes():
                calls = (outcome_of(call(admins[name], broker_id)) for name, call in CALLS.items())
                return dict(zip(CALLS, await asyncio.gather(*calls), strict=True))

            await story(broker, outcomes, admins["list_offsets"])

    simulate_client(client)


@pytest.mark.parametrize(("begin", "end"), [("pause", "resume"), ("kill", "start")])
def test_calls_outlast_an_outage_of_the_only_broker(begin, end):
    async def story(broker, outcomes, _):
        usual = await outcomes()
        assert not any(issubclass(outcome, RetriableError) for outcome in usual.values())
        getattr(broker, begin)()
        disturbed = asyncio.create_task(outcomes())
        await asyncio.sleep(12)
        getattr(broker, end)()
        assert await disturbed == usual

    play(story)


def test_calls_give_up_after_their_timeout():
    async def story(broker, outcomes, admin):
        await outcomes()
        broker.pause()
        async with asyncio.timeout(36):  # of simulated time
            assert all(issubclass(outcome, RetriableError) for outcome in (await outcomes()).values())
        assert await admin.list_offsets({ORDERS: -1}, within_ms=5000) == {}
        assert await admin.describe_tiers([ORDERS], within_ms=5000) == {}

    play(story)
