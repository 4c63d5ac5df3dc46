"""What Klamm needs of an object store: put, ranged get, list and delete.

It needs no conditional writes, no order in listings and no checksums, because S3 servers differ in all of these.
"""

from collections.abc import AsyncIterator
from typing import Final, NamedTuple, Protocol

from ...proto.errors import ErrorCode, KafkaError
from ...proto.records.batch import Buffer

NO_BUCKET: Final = "the topic is tiered, but this broker has no bucket; set remote.log.storage.url"


class BucketError(KafkaError):
    """A call to the store has failed, for a reason that may pass. A put or a delete may still take effect."""

    error_code = ErrorCode.KAFKA_STORAGE_ERROR


class UnreadableObjectError(BucketError):
    """The store works, but does not have this object as it was written."""


class MissingObjectError(UnreadableObjectError):
    """There is no object with this key."""


class DamagedObjectError(UnreadableObjectError):
    """An object is too short, or fails its checksum. Consumers report CORRUPT_MESSAGE instead of trying again."""

    error_code = ErrorCode.CORRUPT_MESSAGE


class Listed(NamedTuple):
    """An object in a listing."""

    key: str
    size_bytes: int


class Store(Protocol):
    """Keys are relative to the bucket's URL. Each request ends within a limited time, or raises `BucketError`."""

    async def put(self, key: str, data: Buffer) -> None:
        """Returns once the object is durable. Nobody ever sees a part of it."""

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        """Returns the bytes from `start` up to `end`; fewer or none if the object is shorter.

        :raises MissingObjectError: there is no such object.
        """

    def list(self, prefix: str) -> AsyncIterator[Listed]:
        """Yields all objects below a prefix that ends with a slash, at any depth and in any order."""

    async def delete(self, key: str) -> None:
        """Does nothing if there is no such object."""
