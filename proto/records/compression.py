"""Decompresses the records of a batch, with a limit on the memory that they take. Pure.

Brokers decompress bytes from any client, for example for compacted topics, and a megabyte can expand to gigabytes. The
compressors are imported on first use, so that a broker that never needs them saves their memory.
"""

import io
import mmap
import struct
import sys
import zlib
from collections.abc import Iterator
from functools import cache
from itertools import islice
from types import ModuleType
from typing import Final

from ..errors import CorruptRecordError, InvalidRecordError, UnsupportedCompressionTypeError
from ..identifiers import RECORD_BATCH_BYTES_MAX, USUAL_BATCH_BYTES_MAX
from .batch import HEADER_SIZE, RecordBatchHeader

NO_DECOMPRESSED_LIMIT: Final = 2**31 - 9
"""Kafka's default of max.decompressed.message.bytes: the size of Java's largest array."""
DECOMPRESSED_BYTES_MAX: Final = 64 * 1024 * 1024
"""The limit for the records of one produced batch, unless its topic asks for large ones. Batches of real clients have a
few megabytes."""

_GZIP_MEMBERS_MAX: Final = 64
"""The most members in a gzip stream. Clients write one. Each member costs a copy of the remaining bytes, so a megabyte
of empty ones would take seconds."""
_ZSTD_FRAMES_MAX: Final = 1024
"""The most frames of zstd in a produced batch. Clients write one, and each needs a new decompressor."""
_ZSTD: Final = 4
_LZ4: Final = 3
_LZ4_MAGIC: Final = b"\x04\x22\x4d\x18"
_LZ4_INDEPENDENT_BLOCKS: Final = 0x20
_LZ4_BLOCK_CHECKSUMS: Final = 0x10
_LZ4_CONTENT_SIZE: Final = 0x08
_LZ4_CONTENT_CHECKSUM: Final = 0x04
_LZ4_RESERVED: Final = 0x03
_LZ4_HEADER_SIZE_MIN: Final = 7
_LZ4_CONTENT_SIZE_BYTES: Final = 8
_LZ4_CHECKSUM_BYTES: Final = 4
_LZ4_BLOCK_HEADER: Final = struct.Struct("<I")
_LZ4_BLOCK_SIZE_MASK: Final = 0x7FFFFFFF  # the highest bit marks an uncompressed block
_XERIAL_MAGIC: Final = b"\x82SNAPPY\x00"
_XERIAL_HEADER_SIZE: Final = 16
_BLOCK_SIZE: Final = struct.Struct(">i")
_FIRST_GUESS_MIN: Final = 64 * 1024
_PIECE_BYTES: Final = 2 * 1024 * 1024


def records_of(batch: bytes, header: RecordBatchHeader, size_bytes_max: int = RECORD_BATCH_BYTES_MAX) -> bytes:
    """Returns the uncompressed records of a complete batch.

    The default limit fits all that any topic may once have accepted.

    :raises InvalidRecordError: the uncompressed records are larger than `size_bytes_max`.
    :raises CorruptRecordError: the records cannot be decompressed.
    :raises UnsupportedCompressionTypeError: the codec is unknown.
    """
    data = batch[HEADER_SIZE : header.size_bytes]
    if not header.compression or not header.record_count:
        return data
    return decompress(data, header.compression, size_bytes_max)


def produced_records_of(batch: bytes, header: RecordBatchHeader, size_bytes_max: int = DECOMPRESSED_BYTES_MAX) -> bytes:
    """Returns the uncompressed records of a batch that a producer has just sent; see `records_of`.

    Refuses what some consumers cannot decompress.

    :raises InvalidRecordError: the records cannot be decompressed, or are larger than `size_bytes_max`. Sending them
        again would not help, so this is not the retriable CorruptRecordError.
    """
    if header.compression == _LZ4:
        _check_lz4_frame(batch[HEADER_SIZE : HEADER_SIZE + 6])
    try:
        if header.compression == _ZSTD and header.record_count:
            frames = _zstd_frames(memoryview(batch)[HEADER_SIZE : header.size_bytes])
            if any(islice(frames, _ZSTD_FRAMES_MAX, None)):
                raise InvalidRecordError(f"the records are more than {_ZSTD_FRAMES_MAX} zstd frames")
        return records_of(batch, header, size_bytes_max)
    except CorruptRecordError as error:
        raise InvalidRecordError(str(error)) from error


def _check_lz4_frame(descriptor: bytes) -> None:
    """Refuses frames that the Java consumer cannot read (KIP-57), although the lz4 library can."""
    if len(descriptor) < 6 or descriptor[:4] != _LZ4_MAGIC:
        raise InvalidRecordError("the records are not an lz4 frame")
    if not descriptor[4] & _LZ4_INDEPENDENT_BLOCKS:
        raise InvalidRecordError(
            "the lz4 frame of the records has linked blocks, which Java consumers cannot read (KIP-57); have your "
            "library write independent blocks"
        )
    if descriptor[4] & _LZ4_RESERVED:
        raise InvalidRecordError("the lz4 frame of the records needs a dictionary, which consumers do not have")


def decompress(data: bytes, compression: int, size_bytes_max: int) -> bytes:
    """Decompresses the bytes after the header; see `records_of`."""
    if compression == 1:
        return _join(_gzip_pieces(data, size_bytes_max), size_bytes_max)
    if compression == 2:
        return _unsnappy(data, size_bytes_max)
    if compression == 3:
        return _unlz4(data, size_bytes_max)
    if compression == 4:
        return _join(_zstd_pieces(data, size_bytes_max), size_bytes_max)
    raise UnsupportedCompressionTypeError(f"compression {compression} is unknown")


def _too_much(size_bytes_max: int) -> InvalidRecordError:
    return InvalidRecordError(f"the records of the batch come to more than {size_bytes_max} bytes uncompressed")


def _join(pieces: Iterator[bytes], size_bytes_max: int) -> bytes:
    """Joins pieces as they come. `bytes.join` would hold all of them beside the result, which doubles the memory."""
    joined = io.BytesIO(next(pieces, b""))  # neither this nor `getvalue` makes a copy
    size_bytes = joined.seek(0, io.SEEK_END)
    while size_bytes <= size_bytes_max:
        piece = next(pieces, None)
        if piece is None:
            return joined.getvalue()
        size_bytes += joined.write(piece)
    raise _too_much(size_bytes_max)


def _gzip_pieces(data: bytes, size_bytes_max: int) -> Iterator[bytes]:
    # Each piece costs a copy of the remaining input, so a large input gets large pieces.
    piece_bytes = min(max(len(data), _PIECE_BYTES), size_bytes_max + 1)
    member_count = 0
    while data:
        member_count += 1
        if member_count > _GZIP_MEMBERS_MAX:
            raise CorruptRecordError(f"the records are more than {_GZIP_MEMBERS_MAX} gzip members")
        member = zlib.decompressobj(wbits=31)
        while not member.eof:
            try:
                piece = member.decompress(data, piece_bytes)
            except zlib.error as error:
                raise CorruptRecordError(f"the records are not gzip: {error}") from error
            if not piece and not member.eof:
                raise CorruptRecordError("the gzip stream of the records ends early")
            yield piece
            data = member.unconsumed_tail
        data = member.unused_data


def _unsnappy(data: bytes, size_bytes_max: int) -> bytes:
    from cramjam import DecompressionError, snappy

    blocks = [data]
    if data.startswith(_XERIAL_MAGIC):  # the Java client's framing
        blocks = []
        position = _XERIAL_HEADER_SIZE
        while position < len(data):
            if len(data) - position < _BLOCK_SIZE.size:
                raise CorruptRecordError("the snappy blocks of the records end early")
            (size,) = _BLOCK_SIZE.unpack_from(data, position)
            position += _BLOCK_SIZE.size
            if not 0 <= size <= len(data) - position:
                raise CorruptRecordError(f"a snappy block of the records has the impossible length {size}")
            blocks.append(data[position : position + size])
            position += size
    try:
        size_bytes = sum(snappy.decompress_raw_len(block) for block in blocks)
        if size_bytes > size_bytes_max:
            raise _too_much(size_bytes_max)
        records = io.BytesIO(bytes(size_bytes))  # unlike a bytearray, it becomes bytes without a copy
        written = 0
        for block in blocks:
            with records.getbuffer()[written:] as rest:
                written += snappy.decompress_raw_into(block, rest)
        return records.getvalue()
    except (DecompressionError, ValueError) as error:
        raise CorruptRecordError(f"the records are not snappy: {error}") from error


@cache
def lz4_library() -> ModuleType | None:
    """Returns `lz4.frame`, or None where cramjam must do its work: lz4 has no wheel for the newest Python."""
    try:
        import lz4.frame
    except ImportError:
        return None
    library: ModuleType = lz4.frame
    return library


def _unlz4(data: bytes, size_bytes_max: int) -> bytes:
    frame = lz4_library()
    if frame is None:
        return _unlz4_with_cramjam(_first_lz4_frame(data), size_bytes_max)
    return _join(_lz4_pieces(frame, memoryview(data), size_bytes_max), size_bytes_max)


def _lz4_pieces(frame: ModuleType, data: memoryview, size_bytes_max: int) -> Iterator[bytes]:
    context = frame.create_decompression_context()
    # The library allocates all of `max_length`, which would take most of the time for a small batch.
    piece_bytes = min(max(len(data) * 8, _FIRST_GUESS_MIN), _PIECE_BYTES, size_bytes_max + 1)
    has_ended = False
    while not has_ended:
        try:
            piece, read_bytes, has_ended = frame.decompress_chunk(context, data, max_length=piece_bytes)
        except (RuntimeError, ValueError) as error:
            raise CorruptRecordError(f"the records are not lz4: {error}") from error
        if not piece and not has_ended:
            raise CorruptRecordError("the lz4 frame of the records ends early")
        yield piece
        data = data[read_bytes:]


def _first_lz4_frame(data: bytes) -> bytes:
    """Returns the frame at the start of `data`.

    Kafka and the lz4 library ignore what follows it, but cramjam reads on. A broker would then accept records in a
    second frame, which Java consumers cannot see.
    """
    if len(data) < _LZ4_HEADER_SIZE_MIN or not data.startswith(_LZ4_MAGIC):
        raise CorruptRecordError("the records are not an lz4 frame")
    flags = data[len(_LZ4_MAGIC)]
    position = _LZ4_HEADER_SIZE_MIN
    if flags & _LZ4_CONTENT_SIZE:
        position += _LZ4_CONTENT_SIZE_BYTES
    block_checksum_bytes = _LZ4_CHECKSUM_BYTES if flags & _LZ4_BLOCK_CHECKSUMS else 0
    content_checksum_bytes = _LZ4_CHECKSUM_BYTES if flags & _LZ4_CONTENT_CHECKSUM else 0

    while position + _LZ4_BLOCK_HEADER.size + content_checksum_bytes <= len(data):
        (block_header,) = _LZ4_BLOCK_HEADER.unpack_from(data, position)
        position += _LZ4_BLOCK_HEADER.size
        if block_header == 0:  # the end mark
            return data[: position + content_checksum_bytes]
        position += (block_header & _LZ4_BLOCK_SIZE_MASK) + block_checksum_bytes
    raise CorruptRecordError("the lz4 frame of the records ends early")


def _zstd_pieces(data: bytes, size_bytes_max: int) -> Iterator[bytes]:
    from compression.zstd import ZstdDecompressor, ZstdError

    piece_bytes = min(_PIECE_BYTES, size_bytes_max + 1)
    for frame in _zstd_frames(memoryview(data)):
        decompressor = ZstdDecompressor()
        unread = frame
        while not decompressor.eof:
            try:
                piece = decompressor.decompress(unread, piece_bytes)
            except ZstdError as error:
                raise CorruptRecordError(f"the records are not zstd: {error}") from error
            if not piece and not decompressor.eof:
                raise CorruptRecordError("the zstd frame of the records ends early")
            yield piece
            unread = frame[:0]  # the decompressor keeps the rest


def _zstd_frames(data: memoryview) -> Iterator[memoryview]:
    """Yields at least one frame. A decompressor gets only its own, because it would copy all that follows."""
    from compression.zstd import ZstdError, get_frame_size

    while True:
        try:
            size_bytes = get_frame_size(data)
        except ZstdError as error:
            raise CorruptRecordError("the records are not zstd, or their last frame ends early") from error
        yield data[:size_bytes]
        data = data[size_bytes:]
        if not data:
            return


def _unlz4_with_cramjam(data: bytes, size_bytes_max: int) -> bytes:
    from cramjam import DecompressionError, lz4

    # The library has no limit of its own, but reports if the buffer is too small.
    for buffer in _output_buffers(len(data), size_bytes_max):
        try:
            written = lz4.decompress_into(data, buffer)
        except (DecompressionError, ValueError) as error:
            if "whole buffer" not in str(error):
                raise CorruptRecordError(f"the records are not lz4: {error}") from error
        else:
            if isinstance(buffer, mmap.mmap):
                return _join(_drain(buffer, written), size_bytes_max)
            return bytes(memoryview(buffer)[:written])
    raise _too_much(size_bytes_max)


def _drain(buffer: mmap.mmap, size_bytes: int) -> Iterator[bytes]:
    """Yields the first bytes of a buffer in pieces, and frees the pages of each."""
    for start in range(0, size_bytes, _PIECE_BYTES):
        end = min(start + _PIECE_BYTES, size_bytes)
        yield buffer[start:end]
        if sys.platform == "linux":
            buffer.madvise(mmap.MADV_DONTNEED, start, end - start)


def _output_buffers(compressed_bytes: int, size_bytes_max: int) -> Iterator[bytearray | mmap.mmap]:
    """Yields a buffer that is large enough for most batches, and then one of the largest size."""
    size = min(max(compressed_bytes * 8, _FIRST_GUESS_MIN), size_bytes_max)
    yield bytearray(size)
    if size < size_bytes_max:
        # Its pages come when the codec writes them. A bytearray would be cleared under the interpreter lock.
        yield mmap.mmap(-1, size_bytes_max, access=mmap.ACCESS_COPY)


def decompressed_batch_limit(max_message_bytes: int, max_decompressed_message_bytes: int) -> int:
    """Returns how much the records of a produced batch may come to. A topic that raises either limit gets more."""
    asks_for_more = (
        max_message_bytes > USUAL_BATCH_BYTES_MAX
        or DECOMPRESSED_BYTES_MAX < max_decompressed_message_bytes < NO_DECOMPRESSED_LIMIT
    )
    return RECORD_BATCH_BYTES_MAX if asks_for_more else DECOMPRESSED_BYTES_MAX
