"""One combined node with listeners of a test's own choice, started as an operator would."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.samples import run_shell


@contextmanager
def node(folder: Path, settings: str) -> Iterator[None]:
    (folder / "node.properties").write_text(
        f"process.roles=broker,controller\nnode.id=1\nlog.dirs={folder}/broker\nmetadata.log.dir={folder}/controller\n"
        f"offsets.topic.replication.factor=1\n{settings}"
    )
    run_shell("klamm node format new --config node.properties", folder)
    command = [str(Path(sys.executable).with_name("klamm")), "node", "start", "--config", "node.properties"]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert any("READY" in line for line in process.stdout)
            yield
        finally:
            process.kill()
