"""prometheus-client's parser reads the text, and a histogram tells durations as Prometheus would."""

import math

import pytest
from klamm.node.monitoring.dialect import CONFLUENT, PROMETHEUS, translated
from klamm.node.monitoring.metrics import (
    BUCKETS_S,
    Family,
    Histogram,
    Kind,
    Sample,
    counter,
    gauge,
    label,
    text_of,
)
from prometheus_client.parser import text_string_to_metric_families


def samples_of(family: Family) -> dict[tuple[str, tuple[tuple[str, str], ...]], float]:
    """What Prometheus reads: name and labels, value."""
    (found,) = text_string_to_metric_families("".join(text_of(family)))
    return {(each.name, tuple(each.labels.items())): each.value for each in found.samples}


@pytest.mark.parametrize("text", ["billing", 'say "hi"', "back\\slash", "two\nlines", "Grüße", ""])
def test_labels_may_have_any_text(text: str) -> None:
    family = gauge("lag", "Records.", Sample(3, f"{label('group', text)},{label('partition', 0)}"))
    assert samples_of(family) == {("lag", (("group", text), ("partition", "0"))): 3}


def test_large_families_come_in_pieces_with_one_header() -> None:
    family = Family("size", Kind.GAUGE, "Bytes.", (Sample(number, label("n", number)) for number in range(1_000)))
    pieces = list(text_of(family))
    assert max(len(piece) for piece in pieces) < 10_000
    assert "".join(pieces).count("# TYPE") == 1
    assert "".join(pieces).count("\n") == 1_002


def test_a_family_without_samples_is_left_out() -> None:
    assert list(text_of(gauge("size", "Bytes."))) == []


def test_numbers_are_exact() -> None:
    values = (2**53, 0.1, 1e-7, 0.0)
    read = samples_of(gauge("x", "X.", *(Sample(value, label("n", n)) for n, value in enumerate(values))))
    assert list(read.values()) == list(values)
    assert f"x {2**60 + 1}\n" in "".join(text_of(gauge("x", "X.", 2**60 + 1)))


def test_histogram() -> None:
    histogram = Histogram()
    for duration_s in (0.0004, 0.0005, 0.003, 0.3, 60.0):
        histogram.observe(duration_s)
    read = samples_of(Family("t", Kind.HISTOGRAM, "Times.", histogram.samples(label("request", "Fetch"))))
    by_limit = {dict(labels).get("le"): value for (_, labels), value in read.items() if "le" in dict(labels)}
    assert by_limit["0.0005"] == 2  # a limit belongs to its bucket
    assert (by_limit["0.25"], by_limit["0.5"], by_limit["10.0"], by_limit["+Inf"]) == (3, 4, 4, 5)
    assert read[("t_count", (("request", "Fetch"),))] == histogram.count == 5
    assert read[("t_sum", (("request", "Fetch"),))] == pytest.approx(60.3039)


def test_quantiles_lie_within_their_bucket() -> None:
    histogram = Histogram()
    assert histogram.quantiles_ms((0.5, 0.99)) == [0, 0]
    for _ in range(100):
        histogram.observe(0.003)  # between 2.5 and 5 ms
    median, last = histogram.quantiles_ms((0.5, 1.0))
    assert (median, last) == (pytest.approx(3.75), pytest.approx(5.0))
    histogram.observe(math.inf)
    assert histogram.quantiles_ms((1.0,)) == [1000 * BUCKETS_S[-1]]


def test_confluents_dashboards_know_other_names() -> None:
    families = [
        counter("kafka_server_brokertopicmetrics_bytesin_total", "Bytes.", 7),
        gauge("kafka_server_socket_server_metrics_connection_count", "Connections.", 2),
        gauge("kafka_log_log_size", "Bytes.", 1),
    ]
    assert list(translated(families, PROMETHEUS)) == families
    assert [(each.name, each.kind) for each in translated(families, CONFLUENT)] == [
        ("kafka_server_brokertopicmetrics_bytesinpersec", Kind.UNTYPED),
        ("kafka_server_socketservermetrics_connection_count", Kind.GAUGE),
        ("kafka_log_log_size", Kind.GAUGE),
    ]
