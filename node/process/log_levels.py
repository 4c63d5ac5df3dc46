"""The levels of this process' loggers, under the names that Kafka has for levels (KIP-412).

A logger is named after its module, and has the level of the nearest package above it unless it has its own. As in
Kafka, a change lasts until the process ends.
"""

import logging
from collections.abc import Mapping
from typing import Final

from ..security import audit_trail

ROOT: Final = "root"
LEVELS: Final = {
    "TRACE": logging.DEBUG - 5,  # Klamm logs nothing below DEBUG
    "DEBUG": logging.DEBUG,
    "INFO": logging.INFO,
    "WARN": logging.WARNING,
    "ERROR": logging.ERROR,
    "FATAL": logging.CRITICAL,
    "OFF": logging.CRITICAL + 10,
}


def log_levels() -> dict[str, str]:
    """Returns the level in force for `root`, and for each logger and package in the order of their names."""
    names = [ROOT, *sorted(logging.root.manager.loggerDict.copy())]  # other threads may import modules
    return {name: _name_of(logging.getLogger(name).getEffectiveLevel()) for name in names}


def set_log_levels(levels: Mapping[str, str | None]) -> None:
    """Gives loggers one of `LEVELS`; with None, they follow their package again.

    The audit trail changes only if it is named, so that nobody turns it off just by asking for a quieter log.
    """
    trail = audit_trail.logger
    trail_level = trail.getEffectiveLevel()
    for name, level in levels.items():
        logging.getLogger(name).setLevel(logging.NOTSET if level is None else LEVELS[level])
    if trail.name not in levels and trail.getEffectiveLevel() > max(trail_level, logging.INFO):
        trail.setLevel(max(trail_level, logging.INFO))


def _name_of(level: int) -> str:
    return next((name for name, number in LEVELS.items() if number >= level), "OFF")
