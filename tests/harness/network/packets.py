"""The few parts of IPv4, TCP, UDP and DNS that the relay reads and writes (RFC 791, 9293, 768 and 1035). Pure."""

import socket
import struct
from collections.abc import Mapping
from typing import Final

SUBNET: Final = "10.77.0"
TCP: Final = socket.IPPROTO_TCP
UDP: Final = socket.IPPROTO_UDP

# These are positions in a packet whose IP header has no options.
PROTOCOL: Final = 9
SOURCE: Final = slice(12, 16)
TARGET: Final = slice(16, 20)
SOURCE_PORT: Final = slice(20, 22)
TARGET_PORT: Final = slice(22, 24)
_SEQUENCE_NUMBER: Final = slice(24, 28)
_ACKNOWLEDGED_NUMBER: Final = slice(28, 32)
_TCP_FLAGS: Final = 33
_UDP_PAYLOAD: Final = slice(28, None)

_IPV4_WITHOUT_OPTIONS: Final = 0x45
_IP_HEADER_BYTES: Final = 20
_HOPS_MAX: Final = 64
_UDP_HEADER_BYTES: Final = 8
_TCP_HEADER_BYTES: Final = 20
_SYN: Final = 0x02
_RST: Final = 0x04
_ACK: Final = 0x10

_DNS_HEADER_BYTES: Final = 12
_DNS_FOUND: Final = 0x8580
_DNS_NO_SUCH_NAME: Final = 0x8583
_DNS_TYPE_A: Final = 1
_DNS_CLASS_INTERNET: Final = 1
_DNS_NAME_OF_THE_QUESTION: Final = 0xC000 | _DNS_HEADER_BYTES
_DNS_CACHE_SECONDS: Final = 5


def address(number: int) -> str:
    """Returns the address in the lab's subnet that ends with this number."""
    return f"{SUBNET}.{number}"


def is_plain_ipv4(packet: bytes) -> bool:
    """Returns True if the positions in this module apply to the packet."""
    return packet[0] == _IPV4_WITHOUT_OPTIONS


def opens_connection(segment: bytes) -> bool:
    """Returns True for the first packet of a TCP connection."""
    return segment[_TCP_FLAGS] & (_SYN | _ACK) == _SYN


def is_reset(segment: bytes) -> bool:
    """Returns True for a packet that aborts a TCP connection."""
    return bool(segment[_TCP_FLAGS] & _RST)


def reset_for_sender(segment: bytes) -> bytes:
    """Returns a packet that aborts the connection at the host that has sent this segment."""
    ports = segment[TARGET_PORT] + segment[SOURCE_PORT]
    return _reset(segment[TARGET], segment[SOURCE], ports, segment[_ACKNOWLEDGED_NUMBER])


def reset_for_receiver(segment: bytes) -> bytes:
    """Returns a packet that aborts the connection at the host that should have received this segment."""
    ports = segment[SOURCE_PORT] + segment[TARGET_PORT]
    return _reset(segment[SOURCE], segment[TARGET], ports, segment[_SEQUENCE_NUMBER])


def dns_response(request: bytes, addresses: Mapping[str, str]) -> bytes:
    """Returns the packet with which a name server answers this one, given the IPv4 address of each name."""
    query = request[_UDP_PAYLOAD]
    labels = []
    position = _DNS_HEADER_BYTES
    while length := query[position]:
        labels.append(query[position + 1 : position + 1 + length].decode())
        position += 1 + length
    record_type, _ = struct.unpack_from(">HH", query, position + 1)
    question = query[_DNS_HEADER_BYTES : position + 1 + struct.calcsize(">HH")]

    known_address = addresses.get(".".join(labels).lower())
    records = []
    if known_address is not None and record_type == _DNS_TYPE_A:
        data = socket.inet_aton(known_address)
        fields = (_DNS_NAME_OF_THE_QUESTION, _DNS_TYPE_A, _DNS_CLASS_INTERNET, _DNS_CACHE_SECONDS, len(data))
        records.append(struct.pack(">HHHIH", *fields) + data)
    flags = _DNS_NO_SUCH_NAME if known_address is None else _DNS_FOUND
    header = query[:2] + struct.pack(">5H", flags, 1, len(records), 0, 0)
    response = b"".join([header, question, *records])

    ports = request[TARGET_PORT] + request[SOURCE_PORT]
    length_without_checksum = struct.pack(">H2x", _UDP_HEADER_BYTES + len(response))
    return _ip_packet(request[TARGET], request[SOURCE], UDP, ports + length_without_checksum + response)


def _reset(source: bytes, target: bytes, ports: bytes, sequence_number: bytes) -> bytes:
    header_words = _TCP_HEADER_BYTES // 4
    before_checksum = ports + sequence_number + struct.pack(">4xBB2x", header_words << 4, _RST)
    pseudo_header = source + target + struct.pack(">HH", TCP, _TCP_HEADER_BYTES)
    urgent_pointer = bytes(2)
    segment = before_checksum + _checksum(pseudo_header + before_checksum) + urgent_pointer
    return _ip_packet(source, target, TCP, segment)


def _ip_packet(source: bytes, target: bytes, protocol: int, payload: bytes) -> bytes:
    length = _IP_HEADER_BYTES + len(payload)
    before_checksum = struct.pack(">BxH4xBB", _IPV4_WITHOUT_OPTIONS, length, _HOPS_MAX, protocol)
    return before_checksum + _checksum(before_checksum + source + target) + source + target + payload


def _checksum(data: bytes) -> bytes:
    """The ones' complement sum of 16-bit words equals the remainder of the whole number (RFC 1071)."""
    total = int.from_bytes(data) % 0xFFFF or 0xFFFF
    return (0xFFFF - total).to_bytes(2)
