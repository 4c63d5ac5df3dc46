"""The methods of Admin and AsyncAdmin for records that brokers have set aside. Apache Kafka has none like them."""

from typing import Any, NamedTuple

from ...proto import broker_pb2 as pb
from ..config import CommonConfig
from ..network.cluster_client import ClusterClient
from ..network.every_broker import ask_every_broker
from ..structs import SetAsideInfo


class SetAsideChunk(NamedTuple):
    """Bytes of the segment file with the base offset `segment`. They are empty at its end."""

    segment: int
    data: bytes
    next_segment: int | None


class AsyncSetAsideAdmin:
    """A part of `AsyncAdmin`."""

    _config: CommonConfig

    def _client(self) -> ClusterClient:
        raise NotImplementedError

    async def _call(self, name: str, request: Any, timeout_ms: int | None, broker_id: int | None = None) -> Any:
        raise NotImplementedError

    async def list_set_aside(self) -> list[SetAsideInfo]:
        """Returns what the running brokers have set aside, oldest first, and at most 20,000 folders per broker.

        Example:

            from klamm.client import Admin

            with Admin() as admin:
                entries = admin.list_set_aside()
                print(entries or "nothing was set aside")
        """
        responses: dict[int, pb.ListSetAsideResponse] = await ask_every_broker(
            self._client(),
            "ListSetAside",
            pb.ListSetAsideRequest(),
            "records that were set aside",
            self._config.request_timeout_ms,
        )
        entries = (
            SetAsideInfo(
                id=entry.reference.id,
                broker_id=broker_id,
                topic=entry.reference.topic,
                partition=entry.reference.partition,
                first_offset=entry.first_offset,
                end_offset=None if entry.end_offset < 0 else entry.end_offset,
                size_bytes=entry.size_bytes,
                time_ms=entry.time_ms,
                reason=entry.reason,
                path=f"{entry.log_dir}/{entry.folder}",
            )
            for broker_id, response in responses.items()
            for entry in response.entries
        )
        return sorted(entries, key=lambda entry: (entry.time_ms, entry.broker_id, entry.id))

    async def read_set_aside(self, entry: SetAsideInfo, segment: int = 0, position: int = 0) -> SetAsideChunk:
        """Returns up to 1 MiB of a segment file with records that were set aside.

        :param entry: one of the results of `Admin.list_set_aside`
        :param segment: read the first file whose base offset is at least this offset
        :param position: where to begin in that file, in bytes
        :return: the bytes, with the base offsets of this file and the next one
        :raises ResourceNotFoundError: the records were dropped
        :raises NodeNotReadyError: the broker that has them is not running
        """
        request = pb.ReadSetAsideRequest(reference=_reference(entry), segment=segment, position=position)
        response = await self._call("ReadSetAside", request, None, entry.broker_id)
        following = None if response.next_segment < 0 else response.next_segment
        return SetAsideChunk(response.segment, response.data, following)

    async def drop_set_aside(self, entry: SetAsideInfo) -> None:
        """Deletes set-aside records permanently.

        :param entry: one of the results of `Admin.list_set_aside`
        :raises ResourceNotFoundError: they were dropped before
        :raises NodeNotReadyError: the broker that has them is not running
        """
        await self._call("DropSetAside", pb.DropSetAsideRequest(reference=_reference(entry)), None, entry.broker_id)


def _reference(entry: SetAsideInfo) -> pb.SetAsideReference:
    return pb.SetAsideReference(topic=entry.topic, partition=entry.partition, id=entry.id)
