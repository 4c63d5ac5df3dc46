"""The log format: one line per event."""

import logging
import os
import subprocess
import sys
from pathlib import Path

import pytest
from klamm.node.process.log_format import LineFormatter, should_log


def line(message: str, *arguments: object, exc_info: object = None) -> str:
    record = logging.LogRecord("klamm.x", logging.INFO, "x.py", 1, message, arguments, exc_info)  # type: ignore[arg-type]
    return LineFormatter("broker-1").format(record)


def test_an_event_is_one_line_whatever_a_client_called_its_group() -> None:
    text = line("group_loaded group=%s", "a\n2026-11-21 CRITICAL node=broker-9 all is lost\r\x1b[2J\u2028")
    assert text.splitlines() == [text]
    assert "node=broker-1 klamm.x group_loaded group=a\\n2026" in text
    assert "\x1b" not in text


def test_other_alphabets_stay_as_they_are() -> None:
    assert line("topic=%s", "größe-日本").endswith("topic=größe-日本")


def test_a_traceback_stays_readable() -> None:
    try:
        raise ValueError("first\nsecond")
    except ValueError:
        text = line("failed", exc_info=sys.exc_info())
    assert "Traceback (most recent call last):\n" in text


def test_a_response_that_nobody_waits_for_is_logged_as_info() -> None:
    def of_grpc(error: Exception) -> logging.LogRecord:
        message = "ExecuteBatchError raised in core by servicer method [/klamm.v1.Broker/GetMetadata]"
        info = (type(error), error, None)
        return logging.LogRecord("grpc._cython.cygrpc", logging.ERROR, "x.py", 1, message, None, info)

    record = of_grpc(RuntimeError('Failed "execute_batch": (<SendMessageOperation>,)'))
    assert should_log(record) == logging.getLogger().isEnabledFor(logging.INFO)
    text = LineFormatter("broker-1").format(record)
    assert text.endswith("grpc_response_not_sent method=/klamm.v1.Broker/GetMetadata")
    assert " INFO " in text
    record = of_grpc(RuntimeError("Failed grpc_call_start_batch: 8"))
    assert should_log(record)
    assert " ERROR " in LineFormatter("broker-1").format(record)


def test_a_very_long_message_is_truncated() -> None:
    text = line("group=%s", "g" * 1_000_000)
    assert len(text) < 11_000
    assert text.endswith("g... (1000006 characters)")


@pytest.mark.job("slow")
@pytest.mark.parametrize("closed", [False, True])
def test_a_node_serves_even_if_its_starter_reads_nothing(closed: bool) -> None:
    """The output may go to a file on a full disk, which must not end the node."""
    program = "from klamm.node.process.log_format import report_to_starter; report_to_starter('READY')"
    with open("/dev/full", "wb") as full:
        command = [sys.executable, "-c", ("import os; os.close(1); " if closed else "") + program]
        assert subprocess.run(command, stdout=full, check=False, timeout=60).returncode == 0


@pytest.mark.hole("30-quiet-audit-trail")
@pytest.mark.job("slow")
def test_a_quiet_log_still_has_the_audit_trail() -> None:
    """Many containers ask for the level WARN."""
    program = (
        "import logging; from klamm.node.process.log_format import log_to_stderr; "
        "from klamm.node.security.audit_trail import log_change; log_to_stderr('broker-1', 'WARNING'); "
        "logging.getLogger('klamm.broker').info('routine'); log_change('User:ann', '10.0.0.7', 'remove_topic', {})"
    )
    (line,) = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    ).stderr.splitlines()
    assert "changed principal='User:ann'" in line


@pytest.mark.job("slow")
@pytest.mark.parametrize("is_journal", [True, False])
def test_only_the_journal_gets_the_priority_of_each_line(tmp_path: Path, is_journal: bool) -> None:
    program = (
        "import logging; from klamm.node.process.log_format import log_to_stderr, print_error; "
        "log_to_stderr('broker-1', 'INFO'); logging.info('a'); logging.warning('b'); "
        "logging.critical('c', exc_info=ValueError('d')); print_error('e\\nf')"
    )
    log = tmp_path / "log"
    with log.open("w") as stderr:
        stream = (log if is_journal else tmp_path).stat()
        environment = {**os.environ, "JOURNAL_STREAM": f"{stream.st_dev}:{stream.st_ino}"}
        subprocess.run([sys.executable, "-c", program], stderr=stderr, env=environment, check=True)
    prefixes = [line[:3] for line in log.read_text().splitlines() if line.startswith("<")]
    assert prefixes == (["<6>", "<4>", "<2>", "<2>", "<3>", "<3>"] if is_journal else [])


@pytest.mark.parametrize("named", ["log.txt", "another.txt"])
def test_the_processes_of_a_node_rotate_their_log_if_the_starter_names_it(tmp_path: Path, named: str) -> None:
    """The child stands for a worker, which still has the old file when the parent has rotated it."""
    program = """
import logging, os, sys
from klamm.node.process import log_format
from klamm.base import log_rotation
log_rotation.LOG_BYTES_MAX = 1_000
log_format.log_to_stderr("broker-1", "INFO")
log = logging.getLogger("klamm").info
log("x" * 1_000 + " dropped")
log("x" * 1_000 + " older")
readable, writable = os.pipe()
if os.fork() == 0:
    os.read(readable, 1)
    log("worker")
    os._exit(0)
log("parent")
os.write(writable, b"!")
os.wait()
print("crash", file=sys.stderr)
"""
    (tmp_path / "another.txt").touch()
    environment = {**os.environ, "KLAMM_ROTATED_LOG": named}
    with (tmp_path / "log.txt").open("ab") as log:
        subprocess.run([sys.executable, "-P", "-c", program], cwd=tmp_path, env=environment, stderr=log, check=True)
    words = {path.name: [line.split()[-1] for line in path.read_text().splitlines()] for path in tmp_path.glob("log*")}
    if named == "log.txt":
        assert words == {"log.txt.1": ["older"], "log.txt": ["parent", "worker", "crash"]}
    else:
        assert words == {"log.txt": ["dropped", "older", "parent", "worker", "crash"]}
