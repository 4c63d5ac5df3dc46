"""The history of the charts: true rates, gaps where they are not known, and its limits."""

import asyncio
from collections.abc import Callable
from typing import Any
from unittest.mock import AsyncMock
from uuid import UUID

import pytest
from harness.console_browser import browser
from harness.fake_admin import partition_info, topic_info
from klamm.client import BrokerTraffic, TopicPartition, TopicTraffic
from klamm.client.structs import LATEST, GroupListing, OffsetAndMetadata, OffsetAndTimestamp, TopicInfo
from klamm.console.visitors import Visitors, Workspace
from klamm.console.watch.history import GROUPS_MAX, INTERVAL_MS, POINTS_MAX, SPAN_MS, TOPICS_MAX, History, Lag, Sample
from klamm.console.watch.sampler import Sampler
from klamm.proto.errors import KafkaTimeoutError


def topic(name: str = "orders", leaders: tuple[int | None, ...] = (1, 2), epoch: int = 0, id: int = 1) -> TopicInfo:
    partitions = (
        partition_info(leader=leader)._replace(partition=number, leader_epoch=epoch)
        for number, leader in enumerate(leaders)
    )
    return TopicInfo(name, UUID(int=id), name.startswith("__"), tuple(partitions))


def sample(step: int, *topics: TopicInfo, broker_epoch: int = 0, counted: int | None = None, **changes: Any) -> Sample:
    """In each topic, each of two brokers takes 10 records of 100 bytes a second, and sends them twice."""
    named, records = {each.name: each for each in topics or [topic()]}, 50 * step if counted is None else counted
    counts = dict.fromkeys(named, TopicTraffic(records, 100 * records, 200 * records))
    traffic = dict.fromkeys((1, 2), BrokerTraffic(broker_epoch, step * INTERVAL_MS, counts))
    return Sample(10**12 + step * INTERVAL_MS, named, traffic)._replace(**changes)


def history_of(*samples: Sample) -> History:
    history = History()
    for each in samples:
        history.add(each)
    return history


def test_the_pauses_of_a_silent_broker_stay_for_an_hour_and_one_that_has_not_measured_has_none() -> None:
    unmeasured = BrokerTraffic(0, 0, {})
    history = history_of(sample(1, traffic={1: BrokerTraffic(0, 0, {}, 250.0, 3.0), 2: unmeasured}), sample(2))
    assert {broker: series.to_json() for broker, series in history.loop_lags.items()} == {1: [250, None]}
    assert {broker: series.to_json() for broker, series in history.collections.items()} == {1: [3, None]}
    history.add(sample(1_000))
    assert not history.loop_lags and not history.collections


def test_rates_are_summed_over_leaders_and_over_the_topics_that_are_not_internal() -> None:
    topics = topic(), topic("mails", (2,)), topic("__consumer_offsets")
    history = history_of(sample(1, *topics), sample(2, *topics))
    assert [each.to_json() for each in history.topics["orders"]] == [[None, 20], [None, 2000], [None, 4000]]
    assert [each.to_json() for each in history.cluster] == [[None, 30], [None, 3000], [None, 6000]]


def test_a_late_response_does_not_change_a_rate() -> None:
    late = sample(2, time_ms=sample(2).time_ms + 3000)
    assert history_of(sample(1), late, sample(3)).cluster[0].to_json() == [None, 20, 20]


@pytest.mark.parametrize(
    "after",
    [
        pytest.param(lambda step: sample(step, topic(leaders=(2, 1), epoch=1)), id="other leaders"),
        pytest.param(lambda step: sample(step, topic(epoch=2)), id="the leaders were away"),
        pytest.param(lambda step: sample(step, topic(id=2)), id="the topic was created again"),
        pytest.param(lambda step: sample(step, broker_epoch=9), id="a restart"),
        pytest.param(lambda step: sample(step, counted=50 * (step - 3)), id="the counters began again"),
    ],
)
def test_a_change_is_a_gap(after: Callable[[int], Sample]) -> None:
    history = history_of(sample(1), sample(2), after(3), after(4))
    assert history.topics["orders"][0].to_json() == history.cluster[0].to_json() == [None, 20, None, 20]


@pytest.mark.parametrize("silent", [Sample(sample(3).time_ms), sample(3, traffic={1: sample(3).traffic[1]})])
def test_a_silent_cluster_or_leader_is_a_gap(silent: Sample) -> None:
    history = history_of(sample(1), sample(2), silent, sample(4), sample(5))
    assert history.topics["orders"][0].to_json() == history.cluster[0].to_json() == [None, 20, None, None, 20]


def test_a_topic_without_leaders_does_not_hide_the_rest_of_the_cluster() -> None:
    topics = topic(), topic("mails", (None,))
    history = history_of(sample(1, *topics), sample(2, *topics))
    assert history.topics["mails"][0].to_json() == [None, None] and history.cluster[0].to_json() == [None, 20]


def test_a_long_pause_is_a_gap_and_a_clock_that_goes_back_begins_again() -> None:
    history = history_of(sample(1), sample(2), sample(100), sample(101))
    assert history.cluster[0].to_json() == [None, 20, None, None, 20]
    history.add(sample(50))
    assert history.times_ms == [sample(50).time_ms] and history.cluster[0].to_json() == [None]


def test_jobs_that_retention_deletes_are_a_gap() -> None:
    lags = Lag(90), Lag(), Lag(90), Lag(10, deleted=80), Lag(10, deleted=80)
    history = history_of(*(sample(step, lags={"mailers": lag}) for step, lag in enumerate(lags)))
    assert history.groups["mailers"].to_json() == [90, None, 90, None, 10]


@pytest.mark.parametrize(("step_ms", "points"), [(INTERVAL_MS * 4, POINTS_MAX // 4), (1, POINTS_MAX)])
def test_the_history_has_at_most_an_hour_and_a_fixed_number_of_points(step_ms: int, points: int) -> None:
    history = history_of(*(Sample(1 + step * step_ms, {}, {}, {"billing": Lag(step)}) for step in range(points + 9)))
    assert len(history.times_ms) == points and history.times_ms[-1] - history.times_ms[0] < SPAN_MS
    assert history.groups["billing"].to_json() == list(range(9, points + 9))


def test_series_keep_their_places_until_they_are_gone() -> None:
    many = [topic(f"t{number}") for number in range(TOPICS_MAX)]
    history = history_of(sample(1, topic("__internal"), *many), sample(2, topic("a"), *many))
    assert list(history.topics) == [each.name for each in many]
    history.add(sample(3, topic("a"), *many[1:]))  # deleted, or the user has lost the permission to see it
    assert "t0" not in history.topics and history.topics["a"][0].to_json() == [20]


async def test_the_page_says_when_a_series_is_not_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Workspace, "begin", lambda _: None)
    visitors = Visitors({"bootstrap_servers": "127.0.0.1:1"}, None, with_login=False)
    many = [topic(f"t{number}") for number in range(TOPICS_MAX + 1)]
    for step in (1, 2):
        visitors._own.sampler.history.add(sample(step, *many, lags={f"g{n}": Lag(n) for n in range(GROUPS_MAX + 1)}))

    async with browser(visitors) as client:
        await client.get(f"/charts/rates.json?token={visitors.token}")
        for query, has_charts, has_note in (
            ("topic=t0", True, False),
            ("group=g0", True, False),
            (f"topic=t{TOPICS_MAX}", False, True),
            (f"group=g{GROUPS_MAX}", False, True),
            ("", True, True),
        ):
            found = (await client.get(f"/charts/lines.json?{query}")).json()
            assert (bool(found["charts"]), bool(found["note"])) == (has_charts, has_note)
        assert dict((await client.get("/charts/rates.json")).json())[f"t{TOPICS_MAX}"] == 20


@pytest.mark.parametrize("with_login", [False, True])
async def test_the_history_fills_before_a_visit_only_with_permissions_of_its_own(
    with_login: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Sampler, "run", run := AsyncMock())

    visitors = Visitors({"bootstrap_servers": "127.0.0.1:1"}, None, with_login=with_login)
    visitors.begin()
    await asyncio.sleep(0)
    await visitors.close()
    assert run.called != with_login


async def test_a_lag_needs_all_partitions_and_the_permission_to_see_the_group() -> None:
    first, second, asked = TopicPartition("orders", 0), TopicPartition("refunds", 0), []

    def committed(names: list[str]) -> dict[str, dict[TopicPartition, OffsetAndMetadata]]:
        asked.extend(names)
        allowed = {"billing": [first], "both": [first, second], "new": []}
        return {name: dict.fromkeys(allowed[name], OffsetAndMetadata(3, "")) for name in names if name in allowed}

    admin = AsyncMock()
    groups = [GroupListing(name, "consumer", "Empty", "classic") for name in ("billing", "both", "new", "secret")]
    admin.list_consumer_groups.side_effect = [groups, groups, KafkaTimeoutError("a coordinator is missing")]
    admin.list_offsets_of_groups.side_effect = committed
    admin.list_offsets.side_effect = lambda wanted, within_ms: {
        first: OffsetAndTimestamp(10 if wanted[first] == LATEST else 0, 0, 0)
    }
    topics = {name: topic_info(partition_info()._replace(topic=name)) for name in ("orders", "refunds")}
    sampler = Sampler(lambda: admin)
    for _ in range(3):
        assert await sampler._lags(admin, topics) == {"billing": Lag(7), "both": Lag(), "new": Lag()}
    assert asked.count("secret") == 1


async def test_groups_with_members_take_the_places_of_empty_ones() -> None:
    empty = [GroupListing(f"old-{number}", "consumer", "Empty", "classic") for number in range(GROUPS_MAX)]
    live = GroupListing("payments", "consumer", "Stable", "classic")
    newer = GroupListing("audit", "consumer", "Stable", "classic")
    admin = AsyncMock()
    admin.list_offsets_of_groups.side_effect = lambda names: {name: {} for name in names}
    admin.describe_consumer_groups.return_value = {}
    admin.list_offsets.return_value = {}
    sampler = Sampler(lambda: admin)

    async def charted(groups: list[GroupListing]) -> set[str]:
        admin.list_consumer_groups.return_value = groups
        lags = await sampler._lags(admin, {})
        assert len(lags) == GROUPS_MAX
        return set(lags)

    await charted(empty)
    assert "payments" in await charted([*empty, live])
    # When its consumers have just crashed, its lag matters most.
    assert {"audit", "payments"} <= await charted([newer, *empty, live._replace(state="Empty")])
