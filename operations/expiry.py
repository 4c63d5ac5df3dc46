"""Finds records that a topic's retention would delete at once, for `klamm produce` and `write`. Pure."""

from collections.abc import Mapping

from ..base.suggested_command import klamm_command
from ..proto.queues import KEEPS_JOBS


class AgeLimit:
    """How old a record that is written to a topic may be.

    :param settings: the topic's effective settings. If they are not known, pass none, and every record passes.
    """

    def __init__(self, topic: str, settings: Mapping[str, str]) -> None:
        self._topic = topic
        expires_by_timestamp = (
            "delete" in settings.get("cleanup.policy", "")
            and settings.get("message.timestamp.type") != "LogAppendTime"
            and settings.get(KEEPS_JOBS) != "true"
        )
        self._retention_ms = int(settings.get("retention.ms", -1)) if expires_by_timestamp else -1

    def refusal(self, timestamp_ms: int | None, now_ms: int) -> str | None:
        """Returns a message for the user if retention would delete a record with this timestamp, otherwise None."""
        if timestamp_ms is None or timestamp_ms < 0 or not 0 <= self._retention_ms < now_ms - timestamp_ms:
            return None
        command = klamm_command("topics alter", self._topic, options=["--config", "retention.ms=-1"])
        return (
            f"its timestamp is older than the topic's retention.ms of {self._retention_ms}, so retention would delete "
            f"it at once. Leave the timestamps out, or keep old records with `{command}`"
        )
