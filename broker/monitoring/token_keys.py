"""Reads the keys of token issuers before the first login, and reports a broker that has none."""

import asyncio
from collections.abc import Iterable
from typing import TYPE_CHECKING

from ...node.problems import Finding
from ...proto.problems_pb2 import ProblemKind

if TYPE_CHECKING:
    from ..security.sasl.key_set import KeySet


async def check_token_keys(key_sets: Iterable[KeySet]) -> list[Finding]:
    """Finds the listeners at which no token can log in."""
    reasons = await asyncio.gather(*(key_set.why_empty() for key_set in key_sets))
    if not any(reasons):
        return []
    details = "; ".join(sorted(set(filter(None, reasons))))
    message = f"No token can log in, because it has no keys of the issuer: {details}. It keeps trying."
    return [Finding(ProblemKind.TOKEN_KEYS_MISSING, message)]
