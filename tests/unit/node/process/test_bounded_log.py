"""Clients that fail again and again do not fill the disk with log lines."""

import logging

import pytest
from klamm.node.process.bounded_log import INTERVAL_SECONDS, LINES_MAX, TRACEBACKS_MAX, BoundedLog, BoundedRecords


@pytest.mark.hole("14-log-flood")
def test_the_lines_of_an_interval_are_bounded_and_the_rest_is_counted(caplog: pytest.LogCaptureFixture) -> None:
    now = 0.0
    log = BoundedLog(logging.getLogger("test"), lambda: now)
    with caplog.at_level(logging.INFO):
        for number in range(LINES_MAX + 5):
            log.info("refused number=%d", number)
        assert len(caplog.messages) == LINES_MAX
        now = INTERVAL_SECONDS
        log.info("refused again")
    assert caplog.messages[LINES_MAX:] == ["log_lines_left_out count=5", "refused again"]


def test_so_are_those_of_a_library(caplog: pytest.LogCaptureFixture) -> None:
    now = 0.0
    bound = BoundedRecords("library", lambda: now)
    caplog.handler.addFilter(bound)
    try:
        for _ in range(TRACEBACKS_MAX + 5):
            logging.getLogger("library").error("damaged request")
            logging.getLogger("another").error("told")
        assert (caplog.messages.count("damaged request"), caplog.messages.count("told")) == (10, 15)
        now = INTERVAL_SECONDS
        logging.getLogger("library").error("damaged again")
    finally:
        caplog.handler.removeFilter(bound)
    assert caplog.messages[-2:] == ["log_lines_left_out of=library count=5", "damaged again"]
