"""Durations and sizes with units."""

import pytest
from klamm.base.units import plain_value, readable_value


@pytest.mark.parametrize(
    ("name", "value", "plain"),
    [
        ("retention.ms", "1h", "3600000"),
        ("retention.ms", "1h30m", "5400000"),
        ("retention.ms", "1.1s", "1100"),
        ("retention.ms", "2w", "1209600000"),
        ("retention.ms", "-1", "-1"),
        ("log.retention.hours", "7d", "168"),
        ("offsets.retention.minutes", "1 day", "1440"),
        ("retention.bytes", "1GB", "1000000000"),
        ("retention.bytes", "1.5gib", "1610612736"),
        ("leader.replication.throttled.rate", "10MB/s", "10000000"),
        ("producer_byte_rate", "1MiB", "1048576"),
        ("log.cleaner.io.max.bytes.per.second", "1.7976931348623157E308", "1.7976931348623157E308"),
        ("cleanup.policy", "1h", "1h"),
        ("group.max.size", "1k", "1k"),
    ],
)
def test_a_value_with_a_unit_becomes_the_number_that_the_setting_counts(name: str, value: str, plain: str) -> None:
    assert plain_value(name, value) == plain


@pytest.mark.parametrize(
    ("name", "value", "message"),
    [
        ("retention.ms", "1GB", "must be a duration"),
        ("retention.ms", "1M", "must be a duration"),
        ("retention.ms", "-1h", "must be a duration"),
        ("retention.ms", "1h30", "must be a duration"),
        ("retention.ms", "0.5ms", "whole number of milliseconds"),
        ("log.retention.hours", "90m", "whole number of hours"),
        ("retention.bytes", "7d", "must be a size"),
    ],
)
def test_a_unit_that_does_not_fit_is_refused(name: str, value: str, message: str) -> None:
    with pytest.raises(ValueError, match=f"{name}: '{value}' .*{message}"):
        plain_value(name, value)


@pytest.mark.parametrize(
    ("name", "value", "text"),
    [
        ("retention.ms", "604800000", "7 days"),
        ("retention.ms", "3600000", "1 hour"),
        ("retention.ms", "1500", "1500 ms"),
        ("log.retention.hours", "168", "7 days"),
        ("segment.bytes", "1073741824", "1 GiB"),
        ("retention.bytes", "1000000000", "1 GB"),
        ("leader.replication.throttled.rate", "50000000", "50 MB/s"),
    ],
)
def test_a_readable_value_is_exact(name: str, value: str, text: str) -> None:
    assert readable_value(name, value) == text
    assert plain_value(name, text) == value


def test_values_without_a_limit_or_a_better_text() -> None:
    assert readable_value("retention.bytes", "-1") == readable_value("flush.ms", str(2**63 - 1)) == "no limit"
    for name, value in (("max.message.bytes", "1048588"), ("min.insync.replicas", "1000"), ("flush.ms", None)):
        assert readable_value(name, value) is None
