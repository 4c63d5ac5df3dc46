"""Reports certificates that expire soon, that have expired, or whose renewal has failed, as problems of their node."""

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from textwrap import shorten
from typing import Final

from ...proto.problems_pb2 import ProblemKind
from ...transport.tls.certificates import Expiry
from ..problems import Finding

NOTICE_BEFORE_S: Final = 14 * 86_400
"""This is later than the warning in the log, because tools such as cert-manager renew about 30 days before the end."""
_DETAILS_LENGTH_MAX: Final = 350
"""This leaves room for the advice in a problem's message."""
_EXPIRED: Final = "New connections fail until you replace the file. The node needs no restart."
_EXPIRES: Final = "Replace the file before then. No restart is needed."
_NOT_RENEWED: Final = "It keeps the old certificates, and may not start again like this. Check the file and its owner."


def check_certificates(expiries: Sequence[Expiry], errors: Sequence[str], now_s: float) -> Iterator[Finding]:
    """Finds what is wrong with the certificates of a process.

    :param errors: why files of certificates cannot be used
    """
    expired = [_sentence(expiry, "expired") for expiry in expiries if expiry.expires_at_s <= now_s]
    expiring = [
        _sentence(expiry, "expires")
        for expiry in expiries
        if now_s < expiry.expires_at_s and expiry.is_near(now_s, NOTICE_BEFORE_S)
    ]
    refused = [f"Its files of certificates cannot be used ({error})." for error in errors]
    for kind, details, advice in (
        (ProblemKind.CERTIFICATE_EXPIRED, expired, _EXPIRED),
        (ProblemKind.CERTIFICATE_EXPIRES, expiring, _EXPIRES),
        (ProblemKind.CERTIFICATE_NOT_RENEWED, refused, _NOT_RENEWED),
    ):
        if details:
            yield Finding(kind, f"{shorten(' '.join(details), _DETAILS_LENGTH_MAX)} {advice}")


def _sentence(expiry: Expiry, verb: str) -> str:
    what = "The certificate of the authority (CA)" if expiry.is_authority else "The certificate"
    return f"{what} in {expiry.source} {verb} on {datetime.fromtimestamp(expiry.expires_at_s, UTC):%Y-%m-%d %H:%M} UTC."
