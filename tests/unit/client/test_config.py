"""The arguments of producers and consumers: defaults, bootstrap servers, and errors that name the wrong argument."""

from typing import Any

import pytest
from klamm.client.config import parse_bootstrap_servers
from klamm.client.consume.config import consumer_config
from klamm.client.produce.config import producer_config
from klamm.client.strategies.assignors import RangePartitionAssignor
from klamm.client.strategies.sticky_assignor import StickyPartitionAssignor
from klamm.client.structs import BrokerAddress
from klamm.proto.errors import KafkaConfigurationError


def test_safe_by_default() -> None:
    config = producer_config({})
    assert (config.acks, config.enable_idempotence, config.max_in_flight_requests_per_connection) == (-1, True, 5)
    assert [address.port for address in config.bootstrap_servers] == [9192, 9193, 9194]


@pytest.mark.parametrize(
    ("servers", "addresses"),
    [
        ("a:1", [("a", 1)]),
        ("a:1, b:2", [("a", 1), ("b", 2)]),
        (["[::1]:9192"], [("::1", 9192)]),
    ],
)
def test_bootstrap_servers(servers: Any, addresses: list[tuple[str, int]]) -> None:
    assert parse_bootstrap_servers(servers) == tuple(BrokerAddress(*address) for address in addresses)


def test_bootstrap_servers_from_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", "h:77")
    assert parse_bootstrap_servers(None) == (BrokerAddress("h", 77),)


@pytest.mark.parametrize("servers", ["", "a", "a:", ":1", "a:b", "a:0", "a:70000", [], [("a", 1)], "a:²"])
def test_wrong_bootstrap_servers(servers: Any) -> None:
    with pytest.raises(KafkaConfigurationError, match=r"^bootstrap_servers"):
        parse_bootstrap_servers(servers)


@pytest.mark.parametrize("prefix", ["http://", "PLAINTEXT://", "SASL_SSL://"])
def test_a_url_is_not_taken_for_the_name_of_a_host(prefix: str) -> None:
    with pytest.raises(KafkaConfigurationError, match=f"without {prefix}"):
        parse_bootstrap_servers(f"a:1,{prefix}localhost:9192")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("acks", 2),
        ("acks", True),
        ("compression_type", "brotli"),
        ("batch_size", -1),
        ("batch_size", "16384"),
        ("linger_ms", 1.5),
        ("max_request_size", 2**31),
        ("buffer_memory", 0),
        ("key_serializer", "json"),
        ("partitioner", 1),
        ("enable_idempotence", "yes"),
        ("client_id", 1),
        ("request_timeout_ms", 0),
        ("bootstrap_server", "a:1"),
    ],
)
def test_a_wrong_producer_argument_is_named(name: str, value: Any) -> None:
    with pytest.raises(KafkaConfigurationError, match=name):
        producer_config({name: value})


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("group_id", ""),
        ("group_id", 7),
        ("group_id", "g" * 250),
        ("group_instance_id", "needs a group"),
        ("enable_auto_commit", 1),
        ("auto_commit_interval_ms", -1),
        ("session_timeout_ms", 0),
        ("heartbeat_interval_ms", 45_000),
        ("max_poll_interval_ms", 0),
        ("partition_assignment_strategy", ["fair"]),
        ("partition_assignment_strategy", []),
        ("partition_assignment_strategy", ["range", "range"]),
        ("partition_assignment_strategy", [len]),
        ("default_offset_commit_callback", 1),
        ("auto_offset_reset", "first"),
        ("max_poll_records", 0),
        ("consumer_timeout_ms", -1),
        ("consumer_timeout_ms", float("nan")),
        ("isolation_level", "serializable"),
        ("check_crcs", 1),
        ("acks", "all"),
    ],
)
def test_a_wrong_consumer_argument_is_named(name: str, value: Any) -> None:
    with pytest.raises(KafkaConfigurationError, match=name):
        consumer_config({name: value})


@pytest.mark.parametrize("other", [{"acks": 1}, {"retries": 0}, {"max_in_flight_requests_per_connection": 6}])
def test_kip_679_idempotence_gives_way_unless_it_was_asked_for(other: dict[str, Any]) -> None:
    assert not producer_config(other).enable_idempotence
    with pytest.raises(KafkaConfigurationError, match=r"enable_idempotence=True requires"):
        producer_config({"enable_idempotence": True, **other})


def test_no_group_is_no_error() -> None:
    assert consumer_config({"group_id": None}).auto_offset_reset == "latest"


def test_each_consumer_gets_its_own_assignors_because_they_have_state() -> None:
    strategy = ["cooperative-sticky", StickyPartitionAssignor, RangePartitionAssignor()]
    made = [consumer_config({"partition_assignment_strategy": strategy}).partition_assignment_strategy for _ in "ab"]
    assert [[assignor.name for assignor in assignors] for assignors in made] == 2 * [
        ["cooperative-sticky", "sticky", "range"]
    ]
    assert made[0][0] is not made[1][0] and made[0][1] is not made[1][1]
    names = [assignor.name for assignor in consumer_config({}).partition_assignment_strategy]
    assert names == ["range", "roundrobin"], "as kafka-python's"
    assert (
        consumer_config({"partition_assignment_strategy": "sticky"}).partition_assignment_strategy[0].name == "sticky"
    )


def test_transactions_need_what_keeps_records_from_being_written_twice() -> None:
    assert producer_config({"transactional_id": "t"}).enable_idempotence
    for wrong in ({"acks": 1}, {"retries": 0}, {"enable_idempotence": False}):
        with pytest.raises(KafkaConfigurationError, match=r"^transactional_id"):
            producer_config({"transactional_id": "t", **wrong})
    for name, value in (("transactional_id", ""), ("transactional_id", 7), ("transaction_timeout_ms", 0)):
        with pytest.raises(KafkaConfigurationError, match=rf"^{name}"):
            producer_config({"transactional_id": "t", name: value})


@pytest.mark.parametrize(
    ("name", "hint"),
    [("groupid", "'group_id'"), ("bootstrap.servers", "'bootstrap_servers'"), ("zzz", "sdk.md")],
)
def test_an_unknown_argument_gets_a_short_error_with_a_hint(name: str, hint: str) -> None:
    with pytest.raises(KafkaConfigurationError) as refused:
        consumer_config({name: "x"})
    assert name in str(refused.value) and hint in str(refused.value)
    assert len(str(refused.value)) <= 120
