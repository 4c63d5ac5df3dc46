"""SaslAuthenticate (key 36), versions 0 to 2: the listener has no SASL, see `sasl_handshake.py`.

Version 1 adds the lifetime of the login (KIP-368); 2 is flexible.
"""

from ....proto.errors import ErrorCode
from ....proto.kafka_types import WireWriter
from ..context import RequestContext
from ..typed.sasl_authenticate import SaslAuthenticateRequest


def handle(request: SaslAuthenticateRequest, context: RequestContext) -> bytes:
    """Answers ILLEGAL_SASL_STATE."""
    error = ErrorCode.ILLEGAL_SASL_STATE
    return encode_response(context.api_version, error, error.message)


def encode_response(
    version: int, error: ErrorCode, message: str | None = None, token: bytes = b"", lifetime_ms: int = 0
) -> bytes:
    """Encodes the response. A lifetime of 0 stands for a login without an end, or one that is not complete."""
    writer = WireWriter(flexible=version >= 2)
    writer.int16(error)
    writer.nullable_string(message)
    writer.byte_string(token)
    if version >= 1:
        writer.int64(lifetime_ms)
    writer.tags()
    return writer.getvalue()
