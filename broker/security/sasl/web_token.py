"""Checks signed JSON web tokens (RFC 7519), and nothing else that the standards allow, such as shared secrets.

Pure, except that PyJWT checks the signature. It is imported for the first token, so that other starts stay fast.
"""

import base64
import binascii
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from ....cluster.config_key import parse_bool, parse_int
from ....node.settings.node_config import parse_text
from ....node.settings.setting import key_of, setting
from .exchange import LoginError

LENGTH_MAX: Final = 64 * 1024
_CURVES: Final = {"ES256": ("P-256", 32), "ES384": ("P-384", 48), "ES512": ("P-521", 66)}
"""For each algorithm, its curve and the bytes of one coordinate."""
ALGORITHMS: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", *_CURVES)
"""Signatures by a private key. "none" and those by a password (HS256 ...) are never accepted."""

type Json = Mapping[str, Any]


def _parse_audiences(text: str) -> tuple[str, ...]:
    """Parses a list of audiences.

    An empty list would stand for all of them: tokens for every other program would be good here.
    """
    audiences = tuple(part.strip() for part in text.split(",") if part.strip())
    if not audiences:
        raise ValueError("must name an audience")
    return audiences


@dataclass(frozen=True, slots=True)
class ClaimRules:
    """What a token must say, besides who it is for and until when."""

    issuer: str | None = setting(
        "sasl.oauthbearer.expected.issuer", None, parse_text, "The issuer (`iss`) that tokens must name."
    )
    audiences: tuple[str, ...] = setting(
        "sasl.oauthbearer.expected.audience",
        (),
        _parse_audiences,
        "The audiences (`aud`) of which tokens must name one, as a comma-separated list.",
    )
    clock_skew_s: int = setting(
        "sasl.oauthbearer.clock.skew.seconds",
        30,
        parse_int(minimum=0, maximum=3600),
        "How far the clocks of the broker and of the identity provider may be apart.",
    )
    subject_claim: str = setting(
        "sasl.oauthbearer.sub.claim.name", "sub", parse_text, "The claim of a token that names the user."
    )
    allows_any_issuer: bool = setting(
        "sasl.oauthbearer.allow.unverified.issuer",
        False,
        parse_bool,
        "Whether the expected issuer may be left out. Then any issuer that shares the keys can create logins.",
    )
    allows_any_audience: bool = setting(
        "sasl.oauthbearer.allow.unverified.audience",
        False,
        parse_bool,
        "Whether the expected audience may be left out. Then tokens that were issued for any other program are "
        "accepted too.",
    )

    @property
    def unchecked(self) -> tuple[str, ...]:
        """Which of "audience" and "issuer" a token may name as it likes."""
        return tuple(
            claim for claim, expected in (("audience", self.audiences), ("issuer", self.issuer)) if not expected
        )

    @property
    def missing_settings(self) -> tuple[str, ...]:
        """What the file must still say. Tokens that were made for others must not be accepted by oversight."""
        return tuple(
            f"{key_of(ClaimRules, field).name} (or {key_of(ClaimRules, waiver).name}=true to accept any)"
            for field, waiver in (("audiences", "allows_any_audience"), ("issuer", "allows_any_issuer"))
            if not getattr(self, field) and not getattr(self, waiver)
        )


@dataclass(frozen=True, slots=True)
class SignedToken:
    """A token that was read, but not checked yet."""

    algorithm: str
    key_id: str | None
    signed: bytes
    signature: bytes
    claims: Json


def read_token(text: str) -> SignedToken:
    """Parses a token.

    :raises LoginError: it is not a signed token.
    """
    parts = text.split(".")
    if len(parts) != 3 or len(text) > LENGTH_MAX:
        raise LoginError("the token is not a signed JSON web token")
    header = _json(parts[0])
    claims = _json(parts[1])
    algorithm = header.get("alg")
    key_id = header.get("kid")
    if algorithm not in ALGORITHMS or "crit" in header:
        raise LoginError(f"the token is signed by {str(algorithm)[:20]!r}, which is not accepted")
    if key_id is not None and not isinstance(key_id, str):
        raise LoginError("the token names its key in an invalid way")
    return SignedToken(algorithm, key_id, f"{parts[0]}.{parts[1]}".encode(), _bytes(parts[2]), claims)


def check_claims(claims: Json, rules: ClaimRules, now_s: float) -> tuple[str, float]:
    """Returns the user, and the Unix time at which the token expires.

    :raises LoginError: a claim is missing, or not as it must be
    """
    expires_s = _time(claims, "exp")
    issued_s = _time(claims, "iat")
    begins_s = _time(claims, "nbf") if "nbf" in claims else issued_s
    if now_s >= expires_s + rules.clock_skew_s:
        raise LoginError("the token has expired")
    if max(issued_s, begins_s) > now_s + rules.clock_skew_s:
        raise LoginError("the token is not valid yet")
    if rules.issuer is not None and claims.get("iss") != rules.issuer:
        raise LoginError("the token comes from another issuer")
    audiences = claims.get("aud")
    audiences = [audiences] if isinstance(audiences, str) else audiences if isinstance(audiences, list) else []
    if rules.audiences and not any(audience in rules.audiences for audience in audiences):
        raise LoginError("the token is for another audience")
    subject = claims.get(rules.subject_claim)
    if not isinstance(subject, str) or not subject.strip():
        raise LoginError(f"the token names no user in {rules.subject_claim}")
    return subject, expires_s


def has_signature_of(key: Json, token: SignedToken) -> bool:
    """Returns True if the owner of this public key (RFC 7517) has signed the token."""
    import jwt

    algorithm = token.algorithm
    if key.get("use", "sig") != "sig" or key.get("alg", algorithm) != algorithm:
        return False
    try:
        public = jwt.PyJWK(_public_members(key, algorithm), algorithm)
        return bool(public.Algorithm.verify(token.signed, public.key, token.signature))
    except jwt.PyJWTError, KeyError, OverflowError, TypeError, ValueError:
        return False


def _public_members(key: Json, algorithm: str) -> dict[str, Any]:
    """Returns the key as PyJWT needs it.

    :raises ValueError: its curve is not that of the algorithm
    """
    from jwt.utils import base64url_decode, base64url_encode

    if algorithm not in _CURVES:
        return {name: key[name] for name in ("kty", "n", "e")}
    curve, size = _CURVES[algorithm]
    if key["crv"] != curve:
        raise ValueError(f"{algorithm} needs the curve {curve}")
    # PyJWT refuses coordinates that lack their leading zeros, but some identity providers publish them like that.
    point = {name: int.from_bytes(base64url_decode(key[name])).to_bytes(size) for name in ("x", "y")}
    return {"kty": key["kty"], "crv": curve, **{name: base64url_encode(data).decode() for name, data in point.items()}}


def _time(claims: Json, name: str) -> float:
    value = claims.get(name)
    if not isinstance(value, int | float) or isinstance(value, bool) or not 0 <= value < 2**53:
        raise LoginError(f"the token has no valid time in {name}")
    return float(value)


def _bytes(text: str) -> bytes:
    """Decodes base64 as tokens have it: for URLs, and without padding."""
    try:
        return base64.b64decode(text.encode("ascii") + b"=" * (-len(text) % 4), b"-_", validate=True)
    except binascii.Error, UnicodeEncodeError:
        raise LoginError("the token is not valid Base64") from None


def _json(text: str) -> Json:
    try:
        decoded = json.loads(_bytes(text))
    except ValueError, RecursionError:
        raise LoginError("the token has no valid JSON") from None
    if not isinstance(decoded, dict):
        raise LoginError("the token has no JSON object")
    return decoded
