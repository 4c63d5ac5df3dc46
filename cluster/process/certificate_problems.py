"""Reports certificates that expire soon, that have expired, or whose renewal has failed, as problems of their node."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from textwrap import shorten
from typing import Final

from ...proto.identifiers import NONE_ID
from ...proto.problems_pb2 import ProblemKind
from ...transport.tls.certificates import Expiry
from ..problems import Problems

NOTICE_BEFORE_S: Final = 14 * 86_400
"""This is later than the warning in the log, because tools such as cert-manager renew about 30 days before the end."""
_DETAILS_LENGTH_MAX: Final = 350
"""This leaves room for the advice in a problem's message."""


def report_certificates(problems: Problems, expiries: Sequence[Expiry], errors: Sequence[str], now_s: float) -> None:
    """Reports what is wrong with the certificates of a process, and ends the problems that are over.

    :param errors: why files of certificates cannot be used
    """
    expired = [_sentence(expiry, "expired") for expiry in expiries if expiry.expires_at_s <= now_s]
    expiring = [
        _sentence(expiry, "expires") for expiry in expiries if now_s < expiry.expires_at_s < now_s + NOTICE_BEFORE_S
    ]
    refused = [f"Its files of certificates cannot be used ({error})." for error in errors]
    _show(
        problems,
        ProblemKind.CERTIFICATE_EXPIRED,
        expired,
        "New connections fail until you replace the file. The node needs no restart.",
    )
    _show(problems, ProblemKind.CERTIFICATE_EXPIRES, expiring, "Replace the file before then. No restart is needed.")
    _show(
        problems,
        ProblemKind.CERTIFICATE_NOT_RENEWED,
        refused,
        "It keeps the old certificates, and may not start again like this. Check the file and its owner.",
    )


def _sentence(expiry: Expiry, verb: str) -> str:
    what = "The certificate of the authority (CA)" if expiry.is_authority else "The certificate"
    return f"{what} in {expiry.source} {verb} on {datetime.fromtimestamp(expiry.expires_at_s, UTC):%Y-%m-%d %H:%M} UTC."


def _show(problems: Problems, kind: ProblemKind.ValueType, details: Sequence[str], advice: str) -> None:
    if details:
        problems.report("", NONE_ID, kind, f"{shorten(' '.join(details), _DETAILS_LENGTH_MAX)} {advice}")
    else:
        problems.clear("", NONE_ID, kind)
