"""A stream of jobs shares responses, and takes no more than its client reads."""

import asyncio
from collections.abc import Awaitable

from harness.virtual_loop import run_virtual
from klamm.broker.gateway.memory import RESPONSE_BYTES
from klamm.broker.gateway.outbox import RESULTS_MAX, Outbox
from klamm.proto.records_pb2 import AcknowledgementResult, Job, Record


async def waits(awaitable: Awaitable[object]) -> bool:
    try:
        await asyncio.wait_for(awaitable, 1)
    except TimeoutError:
        return True
    return False


def test_no_jobs_are_wanted_without_credit_or_while_the_client_does_not_read() -> None:
    async def check(_: object) -> None:
        outbox = Outbox()
        assert await waits(outbox.until_jobs_are_wanted())
        outbox.add_credit(10)
        for _ in range(3):
            assert not await waits(outbox.until_jobs_are_wanted())
            outbox.add_jobs([Job(record=Record(value=bytes(RESPONSE_BYTES * 2 // 5)))])
        assert await waits(outbox.until_jobs_are_wanted())
        response = await outbox.next_response()
        assert response is not None and len(response.jobs) == 2
        assert not await waits(outbox.until_jobs_are_wanted())

    run_virtual(check)


def test_results_that_are_owed_hold_back_requests_and_the_end() -> None:
    async def check(_: object) -> None:
        outbox = Outbox()
        outbox.add_credit(1)
        outbox.add_jobs([Job(id=1)])
        outbox.expect_results(RESULTS_MAX)
        assert await waits(outbox.until_requests_are_taken())
        assert outbox.close() == [Job(id=1)]
        assert await waits(outbox.next_response())
        for job_id in range(RESULTS_MAX):
            outbox.add_result(AcknowledgementResult(job_id=job_id))
        sent = []
        while (response := await outbox.next_response()) is not None:
            sent += [each.job_id for each in response.results]
        assert sent == list(range(RESULTS_MAX))

    run_virtual(check)
