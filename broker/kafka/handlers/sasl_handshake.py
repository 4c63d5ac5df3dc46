"""SaslHandshake (key 17), versions 0 and 1: the listener has no SASL.

Answers ILLEGAL_SASL_STATE, like Apache Kafka on a PLAINTEXT listener. Clients then report a failed authentication. If
the connection were closed, they would take it for a broken network, and go on trying.

`sasl_login.py` answers where there is SASL. It uses the same encoder, written by hand because many clients may log
in at once.
"""

from functools import cache

from ....proto.errors import ErrorCode
from ....proto.kafka_types import WireWriter
from ..context import RequestContext
from ..typed.sasl_handshake import SaslHandshakeRequest


def handle(request: SaslHandshakeRequest, context: RequestContext) -> bytes:
    """Lists no mechanisms."""
    return encode_response(ErrorCode.ILLEGAL_SASL_STATE)


@cache  # a broker has only a few different ones
def encode_response(error: ErrorCode, mechanisms: tuple[str, ...] = ()) -> bytes:
    """Returns the response, which looks the same in both versions."""
    writer = WireWriter()
    writer.int16(error)
    writer.array(mechanisms, writer.string)
    return writer.getvalue()
