"""A stream of TakeJobs in a test cluster. It stands between the client and the real service, and takes each message
through the agent. See `plain_calls.py` for their names.

Jobs are seen when the real service sends them, so they are locked even during a fault "before the work". If such a
fault keeps them from the client, they are returned, and the delivery does not count.
"""

import asyncio
from collections import defaultdict, deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing
from typing import Any, Final

from ...base.background import start_awaited
from ...base.shielding import shielded
from ...faults.agent.agent import Agent, Stream
from ...proto import records_pb2 as pb
from ...transport.cancellation import end_tasks
from .grpc_context import EndedCall
from .plain_calls import AcknowledgeCall, Place, Results, WholeCall, seen_records

type Serve = Callable[..., asyncio.Future[Any]]
"""Takes a `Stream`, the name of an API, a call, and further fields of `SeenRequest`."""
type RealService = Callable[[AsyncIterator[pb.TakeJobsRequest]], AsyncGenerator[pb.TakeJobsResponse]]

_RETURN_SECONDS_MAX: Final = 5.0


class JobStream:
    """One for each call."""

    def __init__(self, agent: Agent, serve: Serve, real: RealService) -> None:
        self._serve = serve
        self._real = real
        self._fetches = agent.stream()
        self._acknowledgements = agent.stream()  # neither waits for the other
        self._to_service: asyncio.Queue[pb.TakeJobsRequest | None] = asyncio.Queue()
        self._to_client: asyncio.Queue[pb.TakeJobsResponse | BaseException | None] = asyncio.Queue()
        self._joined: asyncio.Future[pb.TakeJobsResponse | EndedCall] = asyncio.get_running_loop().create_future()
        self._member: dict[str, Any] = {}
        self._places: dict[int, Place] = {}  # of the jobs that are not acknowledged, by id
        self._unsent: set[int] = set()  # the jobs whose ShareFetch has not come to its work
        self._awaited: dict[tuple[int, int], deque[asyncio.Future[pb.AcknowledgementResult]]] = defaultdict(deque)
        self._responses: set[asyncio.Future[Any]] = set()
        self._last_jobs: asyncio.Future[Any] | None = None
        self._has_ended = False

    async def responses(self, requests: AsyncIterator[pb.TakeJobsRequest]) -> AsyncGenerator[pb.TakeJobsResponse]:
        """Yields the responses for the client.

        :raises ConnectionDropError, EndedCall: a fault or the real service has ended the stream
        """
        tasks = [start_awaited(self._read_client(requests)), start_awaited(self._read_service())]
        for task in tasks:
            task.add_done_callback(self._pass_on_failure)
        try:
            while isinstance(message := await self._to_client.get(), pb.TakeJobsResponse):
                yield message
            if message is not None:
                self._cancel_responses()
                await self._return_unsent(tasks[1])
                raise message
        finally:
            self._has_ended = True
            self._cancel_responses()
            await end_tasks(*tasks)

    def _cancel_responses(self) -> None:
        for response in tuple(self._responses):
            response.cancel()

    async def _read_client(self, requests: AsyncIterator[pb.TakeJobsRequest]) -> None:
        async for request in requests:
            if not self._member:
                await self._join(request)
                continue
            # The real service refuses a second subscription.
            if request.take or request.stop or request.login_token or request.HasField("subscription"):
                rest = pb.TakeJobsRequest()
                rest.CopyFrom(request)
                rest.ClearField("acknowledgements")
                self._to_service.put_nowait(rest)
            if asked := request.acknowledgements:
                known = (acknowledgement.job_id for acknowledgement in asked if acknowledgement.job_id in self._places)
                call = AcknowledgeCall(asked, {job_id: self._places[job_id] for job_id in known}, self._acknowledge)
                self._exchange(self._acknowledgements, "ShareAcknowledge", call)
        if self._acknowledgements.last is not None:  # a fault may keep it waiting
            await shielded(self._acknowledgements.last.begun)
        self._to_service.put_nowait(None)

    async def _join(self, request: pb.TakeJobsRequest) -> None:
        async def work() -> Any:
            self._to_service.put_nowait(request)
            return await shielded(self._joined)

        self._member = {"group": request.subscription.group, "client_id": request.subscription.client_id}
        # In the stream of the jobs, so that none overtakes the first response.
        await asyncio.wait([self._exchange(self._fetches, "ShareGroupHeartbeat", WholeCall(work, membership="join"))])

    async def _read_service(self) -> None:
        end: EndedCall | None = None
        try:
            async with aclosing(self._real(self._requests())) as responses:
                async for response in responses:
                    self._take_apart(response)
        except EndedCall as ended:
            end = ended
            if not self._joined.done():
                self._joined.set_result(ended)
        finally:
            self._has_ended = True
            self._joined.cancel()
            for result in (future for line in self._awaited.values() for future in line):
                result.cancel()
        await self._drain()
        self._to_client.put_nowait(end)

    async def _requests(self) -> AsyncIterator[pb.TakeJobsRequest]:
        while (request := await self._to_service.get()) is not None:
            yield request

    def _take_apart(self, response: pb.TakeJobsResponse) -> None:
        if response.HasField("joined"):
            self._member["member_id"] = response.joined.member_id
            self._joined.set_result(pb.TakeJobsResponse(joined=response.joined))
        for result in response.results:
            key = result.job_id, result.outcome
            if result.outcome != pb.RENEW:
                self._places.pop(result.job_id, None)
            if key not in self._awaited:  # it came with the subscription, or from `_return_unsent`
                self._to_client.put_nowait(pb.TakeJobsResponse(results=[result]))
                continue
            if not (awaited := self._awaited[key].popleft()).done():
                awaited.set_result(result)
            if not self._awaited[key]:
                del self._awaited[key]
        if response.warnings:
            self._to_client.put_nowait(pb.TakeJobsResponse(warnings=response.warnings))
        if response.jobs:
            self._deliver(response.jobs)
        if response.stopped:
            self._pass_on_stopped()

    def _pass_on_stopped(self) -> None:
        """Passes on the response `stopped`, behind any jobs that a fault keeps waiting."""
        stopped = pb.TakeJobsResponse(stopped=True)
        if self._last_jobs is None:
            self._to_client.put_nowait(stopped)
        else:
            self._last_jobs.add_done_callback(lambda _: self._to_client.put_nowait(stopped))

    def _deliver(self, jobs: Sequence[pb.Job]) -> None:
        async def work() -> pb.TakeJobsResponse:
            self._unsent -= places.keys()
            return pb.TakeJobsResponse(jobs=jobs)

        places = {job.id: (job.record.topic, job.record.partition, job.record.offset) for job in jobs}
        self._places |= places
        self._unsent |= places.keys()
        call = WholeCall(work, partitions=seen_records([*places.values()]))
        self._last_jobs = self._exchange(self._fetches, "ShareFetch", call)

    def _acknowledge(self, acknowledgements: Sequence[pb.Acknowledgement]) -> Awaitable[Results]:
        """Sends acknowledgements to the real service. The result is cancelled if the real service ends first."""
        loop = asyncio.get_running_loop()
        results: list[asyncio.Future[pb.AcknowledgementResult]] = [loop.create_future() for _ in acknowledgements]
        for acknowledgement, result in zip(acknowledgements, results, strict=True):
            self._awaited[acknowledgement.job_id, acknowledgement.outcome].append(result)
            if self._has_ended:
                result.cancel()
        if acknowledgements:
            self._to_service.put_nowait(pb.TakeJobsRequest(acknowledgements=acknowledgements))
        return asyncio.gather(*results)

    async def _return_unsent(self, reading_service: asyncio.Task[None]) -> None:
        """Gives back the jobs that never reached the client.

        It also closes the client's side, or the real service would send the same jobs again.
        """
        if self._unsent and not self._has_ended:
            returned = [pb.Acknowledgement(job_id=job_id, outcome=pb.RETURN) for job_id in self._unsent]
            self._to_service.put_nowait(pb.TakeJobsRequest(acknowledgements=returned))
            self._to_service.put_nowait(None)
            await asyncio.wait([reading_service], timeout=_RETURN_SECONDS_MAX)

    def _exchange(self, stream: Stream, api: str, call: WholeCall | AcknowledgeCall) -> asyncio.Future[Any]:
        response = self._serve(stream, api, call, **self._member)
        self._responses.add(response)
        response.add_done_callback(self._respond)
        return response

    def _respond(self, response: asyncio.Future[Any]) -> None:
        self._responses.discard(response)
        if not response.cancelled():
            result = response.exception() or response.result()
            self._to_client.put_nowait(pb.TakeJobsResponse(results=result) if isinstance(result, list) else result)

    def _pass_on_failure(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self._to_client.put_nowait(error)

    async def _drain(self) -> None:
        """Waits for the messages that faults keep waiting."""
        while self._responses:
            await asyncio.wait(self._responses)
