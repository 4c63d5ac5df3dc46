"""The installed version of freezegun has the private names that Klamm uses."""

import datetime
import time

import pytest
from klamm.base.freezegun_names import is_stand_in, real_datetime_class


@pytest.mark.job("slow")
def test_the_stand_ins_of_freezegun_are_recognized() -> None:
    import freezegun

    real = datetime.datetime
    with freezegun.freeze_time("2000-01-01"):
        assert is_stand_in(datetime.datetime)
        assert real_datetime_class() is real
        assert is_stand_in(time.monotonic_ns)
