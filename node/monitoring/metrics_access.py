"""Decides who may read a node's metrics. They name every topic and group, so with ACLs they need a token."""

import hmac
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from ...base.text_files import read_text
from ...proto.errors import KafkaConfigurationError

NEEDED_METRICS: Final = ("klamm_needed_replicas", "klamm_controller_needed")
RECOVERY_METRICS: Final = ("klamm_replicas_under_repair", "klamm_controller_catching_up")
_HEALTH_METRICS: Final = frozenset({*NEEDED_METRICS, *RECOVERY_METRICS})
"""A pod checks these before it stops (deploy/image/before_stop.py). They have no labels, and need no token."""


@dataclass(frozen=True, slots=True)
class MetricsAccess:
    """The rule of one node. The token's file is read for each request, so it can be replaced while the node runs."""

    has_authorizer: bool = False
    token_file: Path | None = None

    @property
    def needs_token(self) -> bool:
        """True if only requests with the token get the metrics."""
        return self.has_authorizer or self.token_file is not None

    def allows(self, token: bytes, names: Collection[str] | None) -> bool:
        """Returns whether a request with this token may read the metrics with these names. None stands for all."""
        if not self.needs_token or (names is not None and _HEALTH_METRICS.issuperset(names)):
            return True
        try:
            return bool(token) and hmac.compare_digest(token, self._read_token())
        except OSError, ValueError:
            return False

    def why_unreadable(self) -> str | None:
        """Returns the reason why no request can have the right token, or None."""
        if self.token_file is None:
            return "this node checks ACLs, and metrics.token.file is not set" if self.has_authorizer else None
        try:
            return None if self._read_token() else f"metrics.token.file: {self.token_file} is empty"
        except OSError as error:
            return f"metrics.token.file: cannot read {self.token_file}: {error.strerror}"
        except ValueError as error:
            return f"metrics.token.file: {error}"

    def _read_token(self) -> bytes:
        return b"" if self.token_file is None else read_text(self.token_file, KafkaConfigurationError).strip().encode()


OPEN_METRICS: Final = MetricsAccess()
"""Anybody may read them."""
