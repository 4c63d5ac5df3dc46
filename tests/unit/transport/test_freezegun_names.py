"""The installed version of freezegun has the private names that transport/real_time.py uses."""

from __future__ import annotations

import datetime
import time

import pytest
from klamm.transport.real_time import real_datetime_class


@pytest.mark.slow
def test_the_stand_ins_of_freezegun_are_recognized() -> None:
    import freezegun

    real = datetime.datetime
    with freezegun.freeze_time("2000-01-01"):
        assert datetime.datetime is not real
        assert real_datetime_class(datetime.datetime) is real
        assert time.monotonic_ns.__module__ == "freezegun.api"
