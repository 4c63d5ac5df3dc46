"""Who shares a quota shares its use, and strangers with ever new names take no memory."""

from typing import Any

import pytest
from harness.fake_clock import FakeClock
from klamm.broker.security import client_quotas
from klamm.broker.security.client_quotas import ClientQuotas
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import client_quota_record
from klamm.cluster.security.quotas import CLIENT_ID, IP, USER
from klamm.proto.identifiers import MetadataOffset


def quotas(*entities: tuple[tuple[tuple[str, str | None], ...], str, float]) -> tuple[ClientQuotas, FakeClock]:
    records = [client_quota_record(entity, key, limit) for entity, key, limit in entities]
    image = MetadataImage.empty().replay(records, MetadataOffset(len(records)))
    clock = FakeClock()
    return ClientQuotas(lambda: image, clock), clock


def test_without_quotas_nobody_pauses() -> None:
    without, _ = quotas()
    assert not without.are_set
    assert without.pause_for_produced("ann", "shop", 10**12) == 0
    assert without.fetch_bytes_max("ann", "shop") is None


def test_all_connections_of_a_user_share_its_quota_and_those_of_others_do_not() -> None:
    kept, clock = quotas((((USER, None),), "producer_byte_rate", 1000.0))
    assert kept.pause_for_produced("ann", "shop", 10_000) == 0
    assert kept.pause_for_produced("ann", "another", 1_000) == 1_000
    assert kept.pause_for_produced("bob", "shop", 10_000) == 0
    clock.advance(20_000)
    assert kept.pause_for_produced("ann", "shop", 10_000) == 0


def test_a_fetch_may_bring_what_is_allowed_in_ten_seconds() -> None:
    kept, _ = quotas((((CLIENT_ID, "shop"),), "consumer_byte_rate", 1000.0))
    assert (kept.fetch_bytes_max("ann", "shop"), kept.fetch_bytes_max("ann", "other")) == (10_000, None)
    assert kept.pause_for_fetched("ann", "shop", 10_000) == 0


def test_a_connection_has_its_turn_after_the_pause_that_was_due_when_it_came() -> None:
    kept, clock = quotas((((USER, None),), "consumer_byte_rate", 1000.0))
    assert kept.pause_for_fetched("ann", "", 30_000) == 20_000
    assert not kept.take_fetch_turn("ann", "", "slow")
    clock.advance(20_000)
    assert kept.take_fetch_turn("ann", "", "quick")
    assert kept.pause_for_fetched("ann", "", 30_000) == 20_000
    assert kept.fetch_bytes_max("ann", "") == 1_000
    assert kept.take_fetch_turn("ann", "", "slow")
    assert kept.pause_for_fetched("ann", "", 1_000) == 21_000
    assert not kept.take_fetch_turn("ann", "", "slow"), "one response for each turn"


def test_the_pause_for_a_slow_request_is_at_most_a_second() -> None:
    kept, _ = quotas((((USER, "ann"),), "request_percentage", 10.0))
    assert kept.pause_for_time("ann", "", 0.9) == 0
    assert kept.pause_for_time("ann", "", 0.2) == 1_000


def test_connections_that_are_refused_do_not_count() -> None:
    kept, _ = quotas((((IP, "10.0.0.1"),), "connection_creation_rate", 1.0))
    assert [kept.pause_for_connection("10.0.0.1") for _ in range(10)] == [0] * 10
    assert [kept.pause_for_connection("10.0.0.1") for _ in range(3)] == [1_000] * 3
    assert kept.pause_for_connection("10.0.0.2") == 0


def test_ever_new_client_ids_take_no_memory_and_lead_around_no_quota_of_the_user(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(client_quotas, "REMEMBERED_MAX", 50)
    everybody: Any = ((CLIENT_ID, None),)
    kept, clock = quotas((everybody, "producer_byte_rate", 1000.0), (((USER, "ann"),), "producer_byte_rate", 1000.0))
    for number in range(500):
        kept.pause_for_produced("eve", f"client-{number}", 1)
        clock.advance(1)
    assert max(len(kept._usages), len(kept._limits)) <= 50
    assert sum(kept.pause_for_produced("ann", f"client-{number}", 1_000) > 0 for number in range(20)) == 10
