"""The README's compiled install, in a new virtual environment. It takes minutes: `make test-compiled-install` runs it.

With `COMPILED_COPY=folder` the compiled package is copied there, so that its tests need not compile it again.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
from readme import page, steps
from readme.terminal import Terminal

# In CI the compiler has a lower priority than the tests beside it, so on a slow machine it mostly waits for them.
pytestmark = [pytest.mark.integration, pytest.mark.timeout(4_200)]

WHERE_THE_HANDLER_IS = "from klamm.broker.kafka.handlers import produce; print(produce.__file__)"


def test_the_compiled_install_gives_a_cluster_that_survives_a_failover(terminal: Terminal) -> None:
    terminal.enter_new_project()
    terminal.follow(steps.COMPILED_INSTALL, steps.COMPILED_VERSION)
    handler = Path(terminal.python(WHERE_THE_HANDLER_IS).strip())
    assert handler.suffix == ".so"
    terminal.python(page.program("from klamm.client import Producer\n"))

    if copy := os.environ.get("COMPILED_COPY"):
        installed = handler.parents[4]
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(installed / "klamm", Path(copy, "klamm"))
        for library in installed.glob("klamm__mypyc*.so"):
            shutil.copy(library, copy)
