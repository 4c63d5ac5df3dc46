"""Keeps freezegun's stand-in for `datetime.datetime` away from cryptography."""

import datetime
from collections.abc import Iterator
from contextlib import contextmanager

from ...base.freezegun_names import is_stand_in, real_datetime_class


@contextmanager
def real_datetime() -> Iterator[None]:
    """Puts the class `datetime.datetime` back for a moment, if freezegun has replaced it.

    cryptography (seen with 51.0.1) keeps the class that it finds at its first use. If that is freezegun's, it refuses
    every real datetime for the rest of the process.
    """
    stand_in = datetime.datetime
    if not is_stand_in(stand_in):
        yield
        return
    vars(datetime)["datetime"] = real_datetime_class()
    try:
        yield
    finally:
        vars(datetime)["datetime"] = stand_in
