"""The written lists, alone and before each kind of restart, restore and migration."""

import pytest

from campaigns.together.runner import run
from campaigns.together.step_lists import RICH_STATE, parse, written, written_names

RECOVERIES = {
    "stop": "restart stop",
    "kill": "restart kill",
    "kill in a transaction": "begin a Ab commit\nrestart kill",
    "full disk": "fill_disk b",
    "restore": "restore",
    "restore of a second backup": "back_up\nwrite a E\nwrite b eA\nadvance hours\nrestore",
    "restore of topics": "restore_topic a\nrestore_topic b",
    "restore from the bucket": "restore_from_bucket",
    "migration": "promote planned",
    "migration after tiering": "copy\nadvance weeks\nend_tiering a\nset_policy a compact\npromote planned",
    "failover": "copy\nwrite a E\nwrite b eA\npromote forced",
}
AFTERWARDS = """
check
advance weeks
write a B
work a 1 aaaaaaaaaaaa
consume b
advance hours
"""


def expect_agreement(steps):
    result = run(steps, with_slow_readers=False)
    if result.failure is not None:
        pytest.fail(str(result.failure), pytrace=False)
    skipped = [words for position, words in enumerate(steps) if words[0] != "check" and position not in result.applied]
    assert not skipped


@pytest.mark.job("main-paths")
@pytest.mark.parametrize("name", written_names())
def test_all_readers_agree_with_the_model(name):
    expect_agreement(written(name))


@pytest.mark.job("recovery")
@pytest.mark.parametrize("recovery", RECOVERIES)
def test_nothing_hidden_or_deleted_appears_after_a_recovery(recovery):
    before = [*written(RICH_STATE), ("check", "running_view", "running_consumer")]
    expect_agreement([*before, *parse(RECOVERIES[recovery]), *parse(AFTERWARDS)])
