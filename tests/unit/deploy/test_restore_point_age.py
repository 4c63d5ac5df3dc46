"""`klamm restore --check` fails for a backup that has stopped, and passes for that of an idle cluster."""

import pytest
from klamm.broker.tiering.restore_points import IDLE_EVERY_MS
from klamm.controller.recovery.plan import RecoveryError
from klamm.deploy.node.restore import check_age

HOUR_MS = 3_600_000


def test_the_newest_restore_point_may_be_25_hours_old() -> None:
    check_age(IDLE_EVERY_MS + HOUR_MS, None, is_newest=True)
    with pytest.raises(RecoveryError, match="--max-age"):
        check_age(25 * HOUR_MS + 1, None, is_newest=True)


def test_a_given_limit_replaces_the_default() -> None:
    check_age(100 * HOUR_MS, 200 * HOUR_MS, is_newest=True)
    with pytest.raises(RecoveryError):
        check_age(2 * HOUR_MS, HOUR_MS, is_newest=False)


def test_a_restore_point_that_was_chosen_by_its_time_may_have_any_age() -> None:
    check_age(100 * HOUR_MS, None, is_newest=False)
