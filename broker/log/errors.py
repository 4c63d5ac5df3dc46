"""What can go wrong with a log on disk, beyond the errors that Kafka's protocol names.

KafkaStorageError                (proto/errors.py) the disk failed; another replica will lead
+-- LogCorruptError              the request needs a damaged range, which is being repaired; the log serves the rest
|   +-- UnrepairableError        no replica has that range
+-- DescriptorsExhaustedError    no file could be opened; nothing was changed, and the call can be retried
+-- DiskFullError                there is no space for more records; the log is intact and can be read
LogDirectoryError                this process cannot use the data folder at all; the node must not start
+-- DirectoryFailedError         because of its disk; a broker with other log directories starts without it
CorruptFileError                 a small file (checkpoint, index, snapshot) is torn; its reader rebuilds it
+-- DamagedBatchError            not the index is damaged but a batch, which cannot be rebuilt
LargeBatchError                  no fault: the reader has no memory for the next batch now
"""

import errno
from typing import Final

from ...proto.errors import ErrorCode, KafkaStorageError
from ...proto.identifiers import Offset, TopicPartition

SECTOR_BYTES: Final = 512
"""The smallest part of a file that a disk writes, tears or loses."""
_DAMAGE_ERRORS: Final = (errno.EIO, errno.EBADMSG, errno.ENOENT, getattr(errno, "EUCLEAN", errno.EIO))


class LogCorruptError(KafkaStorageError):
    """A batch on disk failed its checks; `offset` is the first that cannot be served."""

    def __init__(self, topic_partition: TopicPartition, path: str, offset: Offset, reason: str) -> None:
        super().__init__(f"{topic_partition}: {path} is corrupt at offset {offset}: {reason}")
        self.topic_partition = topic_partition
        self.path = path
        self.offset = offset
        self.reason = reason


class UnrepairableError(LogCorruptError):
    """No replica has an intact copy. Consumers get CORRUPT_MESSAGE, which they report instead of trying again."""

    error_code = ErrorCode.CORRUPT_MESSAGE


class DescriptorsExhaustedError(KafkaStorageError):
    """The process, or the system, has no descriptor for one more file, as when many clients connect at once."""

    def __init__(self, topic_partition: TopicPartition, error: Exception) -> None:
        super().__init__(
            f"{topic_partition}: no file descriptor is left ({error}); raise the limit of open files (ulimit -n)"
        )


class DiskFullError(KafkaStorageError):
    """The disk has no space for more records. `was_tried`: a write failed; otherwise it was not attempted.

    Clients get KAFKA_STORAGE_ERROR, which is Kafka's error for a log directory that failed. The Java client, librdkafka
    (1.5.2 or newer) and kafka-python keep the records, retry after a growing pause, and ask for metadata, so that they
    find a broker that has taken over. NOT_ENOUGH_REPLICAS would be retried without that, and after a fatal error, such
    as POLICY_VIOLATION, the records would be lost.
    """

    def __init__(self, message: str, *, was_tried: bool = False) -> None:
        super().__init__(message)
        self.was_tried = was_tried


def lacks_descriptors(error: Exception) -> bool:
    """Returns True if the error says that no file descriptor is left.

    It comes from the opening of a file, never from a write or a sync.
    """
    return isinstance(error, OSError) and error.errno in (errno.EMFILE, errno.ENFILE)


class LogDirectoryError(Exception):
    """The data folder is locked, or belongs to another node or cluster; the message says what to do."""


class DirectoryFailedError(LogDirectoryError):
    """The data folder cannot be read or written, or the file that says whose it is is damaged."""


class LargeBatchError(Exception):
    """The next batch is larger than its reader can take now. It was not read."""


class CorruptFileError(Exception):
    """A checkpoint, index or snapshot that cannot be what was written: it was torn or damaged."""


class DamagedBatchError(CorruptFileError):
    """A batch that cannot be right lies between one that the index confirms and the one that is looked for."""


def is_damage(error: OSError) -> bool:
    """Returns True if this error of a read means that the data is gone, and not that the process lacks something."""
    return error.errno in _DAMAGE_ERRORS
