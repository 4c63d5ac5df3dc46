"""The counts of topics."""

from klamm.broker.replication.traffic import Traffic


def test_the_total_keeps_what_deleted_topics_had() -> None:
    """Prometheus takes a counter that decreases for one that began again, and would count everything twice."""
    traffic = Traffic()
    traffic.of("orders").bytes_in += 5
    traffic.of("letters").bytes_in += 2
    traffic.deleted("orders")
    traffic.deleted("orders")
    assert {name: counts.bytes_in for name, counts in traffic.topics()} == {"letters": 2}
    assert traffic.total().bytes_in == 7
    traffic.of("orders").bytes_in += 1
    assert traffic.of("orders").bytes_in == 1
    assert traffic.total().bytes_in == 8


def test_failures_count_as_requests_too() -> None:
    traffic = Traffic()
    traffic.of("t").produce_failed()
    traffic.of("t").fetch_failed()
    total = traffic.total()
    assert (total.produces, total.failed_produces, total.fetches, total.failed_fetches) == (1, 1, 1, 1)
