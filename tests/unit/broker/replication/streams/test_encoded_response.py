"""What the leader encodes by hand is what protobuf reads."""

from klamm.broker.replication.streams.encoded_response import EncodedResponse
from klamm.proto.replication_pb2 import ReplicaFetchResponse, ReplicaPartitionData


def test_protobuf_reads_the_partitions_whatever_the_size_of_their_lengths() -> None:
    encoded, expected = EncodedResponse(), ReplicaFetchResponse()
    for number, size in enumerate((0, 1, 127, 128, 16_383, 16_384, 1 << 21)):
        records = bytes([number]) * size
        encoded.add(ReplicaPartitionData(partition=number, clean_below=size), memoryview(records))
        expected.partitions.add(partition=number, clean_below=size, records=records)
    assert ReplicaFetchResponse.FromString(encoded.to_bytes()) == expected
    assert encoded.partition_count == len(expected.partitions)
