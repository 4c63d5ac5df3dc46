"""The TakeJobs streams of one broker, and the handlers that serve the streams of other brokers."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from typing import TYPE_CHECKING, Any

from ...cluster.image import MetadataImage
from ...proto.errors import BrokerNotAvailableError
from ...proto.records_pb2 import TakeJobsRequest, TakeJobsResponse
from ..groups.coordinator import GroupCoordinator
from ..peers.forwarder import Forwarder
from .caller import Caller
from .leases import Leases
from .membership import Heartbeats

if TYPE_CHECKING:
    from ..shares.partition_manager import SharePartitionManager
    from .held_jobs import Timed
    from .job_stream import JobStream


class JobStreams:
    """Call `metadata_applied` for each new image, and `shutdown` at the end."""

    def __init__(self, forwarder: Forwarder, groups: GroupCoordinator, share_manager: SharePartitionManager) -> None:
        self._forwarder = forwarder
        self._groups = groups
        self._shares = share_manager.context
        self._streams: dict[JobStream, None] = {}
        leases = Leases(share_manager, forwarder)
        forwarder.service.add(
            heartbeat=Heartbeats(groups, forwarder.links).heartbeat,
            open_session=leases.open_session,
            take=leases.take,
            acknowledge=leases.acknowledge,
            close_session=leases.close_session,
        )

    async def serve(
        self,
        caller: Caller,
        requests: AsyncIterator[TakeJobsRequest],
        when_done: Callable[[Callable[[Any], None]], None],
        timed: Timed,
    ) -> AsyncGenerator[TakeJobsResponse]:
        """Serves one stream; see `JobStream.serve`.

        `when_done` takes a function to call when the call has ended: gRPC does not close a generator whose client has
        left during a write.
        """
        from .job_stream import JobStream  # most brokers never need it

        first = await anext(requests, TakeJobsRequest())
        stream = JobStream(self._forwarder, self._groups, self._shares, caller, first.subscription, timed)
        self._streams[stream] = None
        when_done(lambda _: self._close(stream))
        async with aclosing(stream.serve(first, requests)) as responses:
            async for response in responses:
                yield response

    def _close(self, stream: JobStream) -> None:
        del self._streams[stream]
        stream.close()

    def metadata_applied(self, image: MetadataImage) -> None:
        for stream in self._streams:
            stream.metadata_applied(image)

    def shutdown(self) -> None:
        """Ends the streams. Their clients open others."""
        for stream in self._streams:
            stream.end(BrokerNotAvailableError("the broker is stopping; open the stream at another one"))
