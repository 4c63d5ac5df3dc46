"""The format of a node's log: one line per event, whatever text of a client it contains.

A group id, a topic or a client id may hold a line break. Written unescaped, the rest would look like another event.
"""

import contextlib
import io
import logging
import os
import sys
from typing import override

from ...base.escaping import printable
from ...base.log_rotation import stderr_handler
from .bounded_log import BoundedRecords
from .log_levels import ROOT, set_log_levels

_STDOUT_DESCRIPTOR = 1
_STDERR_DESCRIPTOR = 2
_MESSAGE_LENGTH_MAX = 10_000
"""In characters. A client may send a group id of several megabytes, which must not fill the log."""
_GRPC_LOGGER = "grpc._cython.cygrpc"
_RESPONSE_NOT_SENT = 'Failed "execute_batch"'
_SYSLOG_PRIORITIES = {logging.CRITICAL: 2, logging.ERROR: 3, logging.WARNING: 4, logging.INFO: 6}
_SYSLOG_DEBUG = 7


def log_to_stderr(node: str, level: str) -> None:
    """Writes this process' log; `node` is "broker-1" or the like.

    It has no buffer. Otherwise Python would try again at exit to write what a full disk had rejected, and change the
    exit code.
    """
    raw = io.FileIO(_STDERR_DESCRIPTOR, "w", closefd=False)
    sys.stderr = io.TextIOWrapper(raw, "utf-8", "backslashreplace", write_through=True)
    handler = stderr_handler()
    handler.setFormatter(JournalFormatter(node) if _is_stderr_the_journal() else LineFormatter(node))
    handler.addFilter(should_log)
    handler.addFilter(BoundedRecords(_GRPC_LOGGER))
    logging.basicConfig(level=logging.INFO, handlers=[handler])
    set_log_levels({ROOT: "WARN" if level == "WARNING" else level})  # which leaves the audit trail on


def print_error(text: str) -> None:
    """Writes the reason why the process ends to stderr, with the priority of an error if that is systemd's journal."""
    print(_with_priority(text, logging.ERROR) if _is_stderr_the_journal() else text, file=sys.stderr)


def _is_stderr_the_journal() -> bool:
    """Compares stderr with the stream that systemd names, because a child with another stderr inherits the variable."""
    try:
        stream = os.fstat(_STDERR_DESCRIPTOR)
    except OSError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{stream.st_dev}:{stream.st_ino}"


def _with_priority(text: str, level: int) -> str:
    """Begins each line with a prefix such as `<4>`, which the journal removes and takes as the line's priority."""
    priority = next((number for least, number in _SYSLOG_PRIORITIES.items() if level >= least), _SYSLOG_DEBUG)
    return "\n".join(f"<{priority}>{line}" for line in text.split("\n"))


def report_to_starter(line: str) -> None:
    """Writes one line to stdout for the process that started this one (`klamm.deploy.machine.node_process`).

    Errors are ignored: the starter may have ended, or stdout may be a file on a full disk. It has no buffer, as above.
    """
    with contextlib.suppress(OSError), io.FileIO(_STDOUT_DESCRIPTOR, "w", closefd=False) as stdout:
        stdout.write(f"{line}\n".encode())


def report_logs_loaded(loaded: int, count: int) -> None:
    """Reports the progress of a long start, so that the process which started this one goes on waiting."""
    report_to_starter(f"STARTING {loaded} of {count} logs are loaded")


def report_waiting(reason: str) -> None:
    """Reports that a start waits for the operator."""
    report_to_starter(f"STARTING {reason}")


def should_log(record: logging.LogRecord) -> bool:
    """Returns True if the record should be written.

    gRPC logs an error with a traceback if a client has gone before its response was sent. This turns it into one line
    at level INFO.
    """
    error = record.exc_info[1] if record.exc_info else None
    if record.name == _GRPC_LOGGER and str(error).startswith(_RESPONSE_NOT_SENT):
        method = record.getMessage().partition("[")[2].rstrip("]")
        record.levelno = logging.INFO
        record.levelname = logging.getLevelName(logging.INFO)
        record.msg = "grpc_response_not_sent method=%s"
        record.args = (method,)
        record.exc_info = None
    return logging.getLogger(record.name).isEnabledFor(record.levelno)


class LineFormatter(logging.Formatter):
    """Formats `time level node=<role>-<id> logger message`. Escapes control characters, and truncates very long
    messages.

    A traceback, which is the node's own text, follows on separate lines.
    """

    def __init__(self, node: str) -> None:
        """Creates the formatter. `node` is "broker-1" or the like."""
        super().__init__(f"%(asctime)s %(levelname)s node={node} %(name)s %(message)s")

    @override
    def formatMessage(self, record: logging.LogRecord) -> str:
        length = len(record.message)
        if length > _MESSAGE_LENGTH_MAX:
            record.message = f"{record.message[:_MESSAGE_LENGTH_MAX]}... ({length} characters)"
        record.message = printable(record.message)
        return super().formatMessage(record)


class JournalFormatter(LineFormatter):
    """Adds each line's priority for systemd's journal, so that `journalctl -p warning` finds the warnings."""

    @override
    def format(self, record: logging.LogRecord) -> str:
        return _with_priority(super().format(record), record.levelno)
