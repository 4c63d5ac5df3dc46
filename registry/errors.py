"""The errors of the registry's API, with Confluent's numbers. Pure."""

from enum import IntEnum


class Code(IntEnum):
    """The `error_code` of a response. Its first three digits are the HTTP status."""

    BAD_REQUEST = 400
    UNAUTHORIZED = 401
    NO_SUCH_ROUTE = 404
    METHOD_NOT_ALLOWED = 405
    NOT_ACCEPTABLE = 406
    BODY_TOO_LARGE = 413
    UNSUPPORTED_MEDIA_TYPE = 415
    MISDIRECTED = 421
    TOO_MANY_LOGINS = 429
    UNAVAILABLE = 503
    FORBIDDEN = 40301
    SUBJECT_NOT_FOUND = 40401
    VERSION_NOT_FOUND = 40402
    SCHEMA_NOT_FOUND = 40403
    SUBJECT_SOFT_DELETED = 40404
    SUBJECT_NOT_SOFT_DELETED = 40405
    VERSION_SOFT_DELETED = 40406
    VERSION_NOT_SOFT_DELETED = 40407
    NO_OWN_CONFIG = 40408
    NO_OWN_MODE = 40409
    INCOMPATIBLE = 40901
    INVALID_SCHEMA = 42201
    INVALID_VERSION = 42202
    INVALID_CONFIG = 42203
    INVALID_MODE = 42204
    NOT_PERMITTED = 42205
    STILL_REFERENCED = 42206
    INVALID_SUBJECT = 42208
    SCHEMA_TOO_LARGE = 42209
    CONTEXT_NOT_EMPTY = 42211
    STORE_ERROR = 50001
    TIMEOUT = 50002

    @property
    def status(self) -> int:
        """The HTTP status."""
        return self.value if self.value < 1000 else self.value // 100


class RegistryError(Exception):
    """A request is refused, or has failed. The message is for the caller.

    Write it in your own words, even if another project's tests expect Confluent's: that server is not open source.
    """

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
