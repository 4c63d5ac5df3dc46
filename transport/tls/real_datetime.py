"""Keeps freezegun's stand-in for `datetime.datetime` away from cryptography."""

from __future__ import annotations

import datetime
import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def real_datetime() -> Iterator[None]:
    """Puts the class `datetime.datetime` back for a moment, if freezegun has replaced it.

    cryptography (seen with 51.0.1) keeps the class that it finds at its first use. If that is freezegun's, it refuses
    every real datetime for the rest of the process.
    """
    stand_in = datetime.datetime
    if stand_in.__module__ != "freezegun.api":
        yield
        return
    vars(datetime)["datetime"] = sys.modules["freezegun.api"].real_datetime
    try:
        yield
    finally:
        vars(datetime)["datetime"] = stand_in
