"""A busy machine must not make a decoder look too slow."""

from __future__ import annotations

import pytest
from klamm.schemas import worker_process


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker_process, "RECORD_S_MAX", 60.0)
