"""What a broker learns from the output of its workers."""

import subprocess
from typing import Any

import pytest
from klamm.broker.workers.orders import CAUGHT_UP
from klamm.broker.workers.processes import Workers
from klamm.proto.identifiers import BrokerId

WORKER = BrokerId(1001)


@pytest.mark.parametrize(("lines", "behind"), [(["READY node"], {WORKER}), (["READY node", CAUGHT_UP], set())])
async def test_a_worker_that_serves_is_behind_until_it_says_otherwise(
    lines: list[str], behind: set[BrokerId], monkeypatch: pytest.MonkeyPatch
) -> None:
    popen = subprocess.Popen

    def print_lines(_: object, **options: Any) -> subprocess.Popen[bytes]:
        return popen(["printf", "%s\\n", *lines], **options)

    monkeypatch.setattr(subprocess, "Popen", print_lines)
    workers = Workers([WORKER], {}, lambda: None)
    workers.start()
    await workers.wait_until_ended()
    assert workers.are_serving and workers.behind == behind
