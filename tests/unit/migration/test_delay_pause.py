"""Which topics a promotion pauses at the source, and which it resumes when it fails."""

from unittest.mock import Mock

import pytest
from klamm.client import TopicPartition
from klamm.migration import delay_pause
from klamm.migration.source import Bounds
from klamm.migration.survey import Pair
from klamm.migration.verification import Snapshot
from klamm.proto.delays import PAUSED
from klamm.proto.errors import TopicAuthorizationFailedError


@pytest.mark.parametrize(
    ("situation", "expected"),
    [
        ("records wait", ["true", None]),
        ("no records", []),
        ("no permission", ["true"]),
        ("killed before", [None]),
        ("killed between the topic and its ladder", []),
    ],
)
def test_an_interrupted_promotion(situation: str, expected: list[str | None], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(delay_pause, "_LOOK_AGAIN_S", 0)
    source = Mock(patiently=lambda call: call())
    if situation == "no permission":
        source.set_topic_setting.side_effect = TopicAuthorizationFailedError
    settings = {PAUSED: "true"} if situation.startswith("killed") else {}
    topic = Pair("mails", Mock(settings=settings), Mock(is_promoted="between" in situation, is_for_delays=False))
    ladder = Pair("mails.ladder", Mock(settings={}), Mock(is_promoted=False, is_for_delays=True))
    start = 5 if situation == "no records" else 4
    now = Snapshot([topic, ladder], {TopicPartition(ladder.name, 0): Bounds(start, 5, 5)}, [])

    with pytest.raises(KeyboardInterrupt), delay_pause.delays_paused(source, now, print):
        raise KeyboardInterrupt
    changes = [call.args for call in source.set_topic_setting.call_args_list]
    assert changes == [("mails", PAUSED, value) for value in expected]
