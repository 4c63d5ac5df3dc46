"""Which records are too old for a topic."""

import pytest
from klamm.operations.expiry import AgeLimit


@pytest.mark.parametrize(
    ("settings", "is_refused"),
    [
        ({}, True),
        ({"cleanup.policy": "compact,delete"}, True),
        ({"remote.storage.enable": "true", "retention.ms": "-1", "local.retention.ms": "1"}, False),
        ({"retention.ms": "1001"}, False),
        ({"cleanup.policy": "compact"}, False),
        ({"message.timestamp.type": "LogAppendTime"}, False),
        ({"klamm.keeps.jobs": "true"}, False),
    ],
)
def test_a_record_is_refused_only_if_its_age_would_delete_it(settings: dict[str, str], is_refused: bool) -> None:
    limit = AgeLimit("t", {"cleanup.policy": "delete", "retention.ms": "1000", **settings})
    assert (limit.refusal(5_000, now_ms=6_001) is not None) == is_refused
    assert limit.refusal(-1, now_ms=6_001) is None  # it has no timestamp
