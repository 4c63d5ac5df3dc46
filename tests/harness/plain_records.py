"""A client of proto/records.proto with nothing but its generated stubs, and their default limits."""

import queue
from collections import deque
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Self

import grpc
from harness.waiting import WAIT_S
from klamm.proto import records_pb2 as pb
from klamm.proto.errors import ERROR_CODE_KEY, ErrorCode
from klamm.proto.records_pb2_grpc import RecordsStub
from klamm.transport.login_metadata import LoginMessage


def error_of(error: Any) -> ErrorCode:
    """Kafka's error in the trailing metadata of a call that has failed."""
    return ErrorCode(int(dict(error.trailing_metadata())[ERROR_CODE_KEY]))


class PlainClient:
    """One connection to one broker."""

    def __init__(self, address: str, credentials: grpc.ChannelCredentials | None = None) -> None:
        options = [("grpc.use_local_subchannel_pool", 1)]
        if credentials is None:
            self._channel = grpc.insecure_channel(address, options)
        else:
            self._channel = grpc.secure_channel(address, credentials, options)
        self.stub = RecordsStub(self._channel)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._channel.close()

    def publish(self, topic: str, *records: pb.NewRecord, **fields: Any) -> list[pb.Published]:
        request = pb.PublishRequest(topic=topic, records=records, **fields)
        return list(self.stub.Publish(request, timeout=WAIT_S).records)

    def read(self, topic: str, **fields: Any) -> pb.ReadResponse:
        return self.stub.Read(pb.ReadRequest(topic=topic, **fields), timeout=WAIT_S)

    def read_all(self, topic: str, **fields: Any) -> list[pb.Record]:
        records: list[pb.Record] = []
        offset = -2
        while (response := self.read(topic, offset=offset, **fields)).records:
            records += response.records
            offset = response.next_offset
        return records

    def join(self, group: str, *topics: str) -> Worker:
        return Worker(self.stub, pb.Subscription(group=group, topics=topics, client_id="worker"))


def logged_in(settings: Mapping[str, Any]) -> PlainClient:
    """A client of the first broker of a secure cluster, with the settings of the SDK."""
    address = settings["bootstrap_servers"].split(",")[0]
    tls = grpc.ssl_channel_credentials(Path(settings["ssl_cafile"]).read_bytes())
    message = LoginMessage("PLAIN", "\0{sasl_plain_username}\0{sasl_plain_password}".format(**settings).encode())
    with PlainClient(address, tls) as anonymous:
        token = anonymous.stub.Login(pb.LoginRequest(), metadata=message.metadata(), timeout=WAIT_S).token
    return PlainClient(address, grpc.composite_channel_credentials(tls, grpc.access_token_call_credentials(token)))


class Worker:
    """One stream of TakeJobs that has joined its group."""

    def __init__(self, stub: Any, subscription: pb.Subscription) -> None:
        self._requests: queue.SimpleQueue[pb.TakeJobsRequest | None] = queue.SimpleQueue()
        self.send(subscription=subscription)
        self.call = stub.TakeJobs(iter(self._requests.get, None), timeout=WAIT_S)
        self.call.add_done_callback(lambda _: self._requests.put(None))
        self.jobs: deque[pb.Job] = deque()
        self.results: deque[pb.AcknowledgementResult] = deque()
        self.warnings: list[str] = []
        assert next(self.call).joined.member_id

    def send(self, **fields: Any) -> None:
        self._requests.put(pb.TakeJobsRequest(**fields))

    def receive(self) -> None:
        self._note(next(self.call))

    def _note(self, response: pb.TakeJobsResponse) -> None:
        self.jobs += response.jobs
        self.results += response.results
        self.warnings += response.warnings

    def next_job(self) -> pb.Job:
        while not self.jobs:
            self.receive()
        return self.jobs.popleft()

    def take(self, count: int = 1) -> list[pb.Job]:
        self.send(take=count)
        return [self.next_job() for _ in range(count)]

    def acknowledge(self, outcome: Any, *jobs: pb.Job) -> list[ErrorCode]:
        self.send(acknowledgements=[pb.Acknowledgement(job_id=job.id, outcome=outcome) for job in jobs])
        while len(self.results) < len(jobs):
            self.receive()
        errors = {each.job_id: ErrorCode(each.error_code) for each in self.results}
        self.results.clear()
        return [errors[job.id] for job in jobs]

    def leave(self) -> None:
        """Closes this side, and reads until the broker ends the stream."""
        self._requests.put(None)
        for response in self.call:
            self._note(response)
