"""The keys that a coordinator is responsible for, such as group ids: how long they may be, and where they belong. Pure.

The partition of a key is Kafka's: the hash code that Java gives the key, made positive, modulo the number of partitions
of the state topic.
"""

from functools import lru_cache
from typing import Final

KEY_BYTES_MAX: Final = 2**15 - 1
"""Records hold keys with a 16-bit length."""
_HASH_CACHE_SIZE: Final = 32_768
_CACHED_LENGTH_MAX: Final = 256
"""The hashes of longer keys are not cached: clients that make up long keys must not fill the memory."""


def fits(text: str, bytes_max: int = KEY_BYTES_MAX) -> bool:
    """Returns True if the text takes no more than this many bytes in UTF-8."""
    # Most texts are short, and need not be encoded: a character takes one to four bytes.
    if len(text) * 4 <= bytes_max or len(text) > bytes_max:
        return len(text) <= bytes_max
    return len(text.encode("utf-8", "surrogatepass")) <= bytes_max


def java_hash(text: str) -> int:
    """Returns `String.hashCode` of Java: over UTF-16 code units, as a signed 32-bit number."""
    data = text.encode("utf-16-be", "surrogatepass")
    code = 0
    for index in range(0, len(data), 2):
        code = (31 * code + (data[index] << 8 | data[index + 1])) & 0xFFFFFFFF
    return code - (1 << 32) if code & 0x80000000 else code


_cached_java_hash = lru_cache(_HASH_CACHE_SIZE)(java_hash)


def partition_of(key: str, partition_count: int) -> int:
    """Returns Kafka's `Utils.abs(key.hashCode()) % partitions`, in which the abs of the least integer is 0."""
    code = (_cached_java_hash if len(key) <= _CACHED_LENGTH_MAX else java_hash)(key)
    return (0 if code == -(1 << 31) else abs(code)) % partition_count


def id_in_key(record_key: bytes) -> str:
    """Returns the group id or transactional id in the key of a record, without checking the key.

    Every key begins with a version and the length of that id, in two bytes each.
    """
    length = int.from_bytes(record_key[2:4])
    return record_key[4 : 4 + length].decode(errors="replace")
