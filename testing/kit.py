"""Kit: a cluster for tests, and everything that a test does with it. It is the object behind the fixture `klamm`.

This is a facade. Each ability lives in a module of its own and has a few lines here, and in `AsyncKit` if it waits.
The state is in `KitCore`, which the plugin and the explorer use, too.
"""

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from types import TracebackType
from typing import Any, Self, Unpack, override

from ..client.queue_settings import ATTEMPTS, BACKOFF, LOCK
from ..deploy.control.fault import Fault
from ..deploy.control.rule_check import check_filters
from ..deploy.control.timeline import timeline
from ..deploy.local import LocalCluster
from ..deploy.machine.client_settings import REGISTRY_CLIENT
from ..deploy.machine.security_files import APP
from ..deploy.machine.settings import as_texts
from ..deploy.machine.waiting import Check, Condition
from ..faults.fault_rule import FaultRule, RequestFilter, Selector
from ..faults.seen_request import SeenRequest
from ..proto.client_warnings.catalog import ClientWarning
from ..proto.errors import KafkaError
from .assertions import Assertions
from .bad_record import BadRecord, BadRecordKind
from .bucket import Bucket, bucket_url, settle
from .fault_target import FaultTarget
from .faults import AsyncFault, slow_broker
from .group import AsyncGroup, Group
from .healing import await_health
from .job_queue import AsyncQueue, Queue, ensure_queue
from .kit_core import KitCore
from .moved_time import AsyncMovedTime, MovedTime
from .options import Defaults, cluster_settings
from .program import AsyncProgram, Command, Program
from .topic import AsyncTopic, Topic, ensure_topic
from .unnoticed import expect_await, must_await
from .waiting import WAIT_SECONDS_MAX, Twin, awaitable, in_thread


class Kit(Assertions):
    """A cluster for tests. Without pytest, write `with Kit() as klamm:`.

    Example:

        from klamm.client import Producer

        def test_a_lost_response_causes_no_duplicate(klamm):
            invoices = klamm.topic("invoices")
            klamm.on("Produce", topic="invoices").lose_response()
            with Producer(bootstrap_servers=klamm.grpc_bootstrap_servers) as producer:
                producer.send("invoices", b"1").get()
            klamm.assert_exactly_once(["1"], invoices, result=lambda record: record.text)
    """

    def __init__(
        self,
        cluster: LocalCluster | None = None,
        *,
        brokers: int = 3,
        controllers: int = 1,
        settings: Mapping[str, object] | None = None,
        secure: bool = False,
        bucket: bool | str = False,
        spare: bool = True,
        defaults: Defaults = "kafka",
    ) -> None:
        """Creates a kit.

        :param cluster: the cluster to use, which the caller starts and closes. Without one, the kit creates its own
            from the other arguments, and `with` starts and removes it.
        :param brokers: the number of brokers
        :param controllers: the number of controllers
        :param settings: any settings of docs/reference/configuration.md, by name
        :param secure: whether clients need TLS, a login and permissions
        :param bucket: the URL of a bucket for tiered topics and restores, or True for a temporary folder
        :param spare: whether to start a spare cluster in the background, so that the next test need not wait for one
        :param defaults: whose defaults apply where the two differ, as for retention and queues: "kafka" or "klamm"
        :raises ValueError: an argument is not valid
        :raises DeployError: nodes cannot run on this operating system, or a setting does not suit a local cluster
        """
        self.cluster: LocalCluster = cluster or LocalCluster(
            brokers,
            controllers,
            settings={**cluster_settings(defaults), **as_texts(settings or {})},
            secure=secure,
            bucket=bucket,
            testing=True,
            spare=spare,
        )
        """The nodes: `kill`, `pause`, `cut_off`, `start_node` and more."""
        self.time = MovedTime(self.cluster)
        """`klamm.time.advance(days=8)` ages sessions, transactions, records and offsets."""
        self.aio = AsyncKit(self)
        """The same calls for async code: `await klamm.aio.group("billing").wait_caught_up()`."""
        self.core = KitCore(self.cluster, owns_cluster=cluster is None)
        """The inner interface for Klamm's own plugin and tools. It can change in any version."""

    @classmethod
    def attach(cls, folder: str | Path | None = None) -> Self:
        """Returns a kit for a cluster that `klamm up --testing` has started.

        `close`, or the end of a `with` block, removes the faults of this kit. The cluster keeps running, with its
        records.

        :param folder: the cluster's folder. The default is $KLAMM_FOLDER, which `klamm run` sets, or else .klamm.
        :raises ClusterStateError: the folder has no test cluster, or it is not running
        """
        __tracebackhide__ = True
        from ..deploy.machine.standing_cluster import default_folder
        from .attached_cluster import AttachedCluster

        kit = cls(AttachedCluster(folder or default_folder()))
        kit.core.is_attached = True
        kit.core.start()
        return kit

    @override
    def __repr__(self) -> str:
        return f"<Kit at {self.bootstrap_servers}>"

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Closes the kit. If the block has raised an error, that one is reported."""
        __tracebackhide__ = True
        if error is None:
            self.close()
        else:
            self.core.close()

    def _fail_after(self, clean_up: Callable[[], None]) -> None:
        __tracebackhide__ = True
        try:
            if problems := self.core.take_problems():
                raise AssertionError("\n".join(problems))
        finally:
            clean_up()

    # --- the cluster ---------------------------------------------------------------------------------------------

    def start(self) -> Self:
        """Starts the kit's own cluster, and waits until it is ready.

        :raises DeployError: the cluster did not get ready, or the kit was closed
        """
        self.core.start()
        return self

    def close(self) -> None:
        """Closes the kit's connections, and removes the cluster if it is the kit's own.

        :raises AssertionError: a fault never fired, a call was never awaited, or a program or thread has crashed
        """
        __tracebackhide__ = True
        self._fail_after(self.core.close)

    @property
    def bootstrap_servers(self) -> str:
        """The addresses for every Kafka client."""
        return self.core.kafka_address

    @property
    def grpc_bootstrap_servers(self) -> str:
        """The addresses for Klamm's own client."""
        return self.core.grpc_address

    @property
    def registry_url(self) -> str:
        """The URL of the schema registry, which starts when it is first needed. See docs/testing/schemas.md.

        :raises DeployError: it is not installed, or did not start
        """
        __tracebackhide__ = True
        self.core.client.registry.start()
        return self.core.registry_address

    def client_settings(self, client: str, user: str = APP, mechanism: str = "SCRAM-SHA-512") -> dict[str, Any]:
        """Returns the settings that a client needs to connect, under the names that its library uses.

        :param client: the library: "confluent-kafka", "kafka-python", "aiokafka", "java" or "klamm", or
            "schema-registry" for the SchemaRegistryClient of confluent-kafka
        :param user: the user to log in as; only a secure cluster uses it
        :param mechanism: "SCRAM-SHA-512", "SCRAM-SHA-256" or "PLAIN"; only a secure cluster uses it
        :raises ValueError: there is no such client, user or mechanism
        :raises DeployError: the client needs the schema registry, which is not installed or did not start
        """
        if client == REGISTRY_CLIENT:
            self.core.client.registry.start()
        return self.cluster.client_settings(client, user, mechanism)

    def environment(self) -> dict[str, str]:
        """Returns the environment variables that point a program at the cluster."""
        return self.core.environment()

    def heal(self, *, timeout_s: float = WAIT_SECONDS_MAX) -> None:
        """Removes all faults, brings all nodes back, and waits until all replicas are in sync. Records stay.

        :param timeout_s: how long to wait for the cluster to be healthy once its nodes run, in seconds
        :raises DeployError: the cluster does not get healthy
        """
        __tracebackhide__ = True
        self.core.end_faults()
        await_health(self.cluster, timeout_s)

    def restore_from_bucket(self, *, back_up: bool = True, timeout_s: float = WAIT_SECONDS_MAX) -> None:
        """Kills all nodes, deletes their disks, and restores the cluster from its bucket at the same addresses.

        Open transactions are aborted, and the cluster gets a new id, so start new clients afterwards. New records
        continue at the restored ends, so they take the offsets of lost ones.

        :param back_up: whether to copy all committed records to the bucket first. Without that, the last seconds are
            lost, as in a real disaster.
        :param timeout_s: how long to wait for that copy, in seconds
        :raises ClusterStateError: the cluster has no bucket, or the restore has failed
        :raises WaitTimeoutError: the copy was not finished in time
        """
        __tracebackhide__ = True
        bucket_url(self.cluster)
        if back_up:
            self.core.client.await_metadata()
            settle(self.cluster, "bucket_back_up", {}, "the bucket to have the newest state", timeout_s)
        with self.core.client.registry.lock:
            self.core.client.close()
            self.cluster.restore_from_bucket()

    def reset(self) -> None:
        """Heals the cluster and resets it: it then has no topics, groups, schemas, open transactions, changed settings
        or permissions.

        The topics of `klamm_topics` are there again, and empty. Quotas and added users go, too. Transactional ids stay
        known.

        :raises AssertionError: the test before it has a problem, as in `close`; the cluster is reset all the same
        :raises DeployError: the cluster does not get healthy
        """
        __tracebackhide__ = True
        self._fail_after(self.core.reset)

    # --- topics, groups and waits --------------------------------------------------------------------------------

    def topic(
        self,
        name: str,
        partitions: int | None = None,
        *,
        replicas: int | None = None,
        settings: Mapping[str, object] | None = None,
    ) -> Topic:
        """Returns a topic, and creates it if it is missing.

        :param name: the topic's name
        :param partitions: the number of partitions. An existing topic grows to this number. A new one gets the
            cluster's `num.partitions` by default, which is 1.
        :param replicas: the number of replicas of each partition; by default, the cluster decides
        :param settings: settings of the topic, such as `{"retention.ms": 1000}`. An existing topic gets them too.
        :raises ValueError: a number is less than 1, or the topic exists with more partitions or another number of
            replicas
        :raises KafkaError: the name or a setting is not valid
        """
        __tracebackhide__ = True
        try:
            ensure_topic(self.core.client, name, partitions, replicas, settings)
        except (KafkaError, ValueError) as error:  # the user's mistake: the frames below would only distract
            raise error.with_traceback(None) from None
        return Topic(self.core.client, name)

    def group(self, name: str) -> Group:
        """Returns a consumer group, which need not exist yet.

        :param name: the `group.id` of its consumers
        :raises ValueError: the name is empty
        """
        return Group(self.core.client, name)

    def queue(
        self,
        name: str,
        *topics: str,
        attempts: int | None = None,
        lock_s: float | None = None,
        backoff_s: float | None = None,
        settings: Mapping[str, object] | None = None,
    ) -> Queue:
        """Returns a queue, and sets it up as `Admin.ensure_queue` does, but by default without a pause between
        attempts.

        :param name: the name of the share group, which is the `group_id` of its workers
        :param topics: the names of the topics with its jobs; by default, `name`. Missing topics are created.
        :param attempts: how often a job is delivered at most
        :param lock_s: how long a worker may hold a job, in seconds; at least 1
        :param backoff_s: the pause after a job's first failure, in seconds
        :param settings: any other settings of the group, by name
        :raises KafkaError: a setting is not valid, or the group is of another type
        :raises ValueError: one of the `topics` is not a name
        """
        __tracebackhide__ = True
        seconds = {LOCK: lock_s, BACKOFF: backoff_s}
        given = {
            ATTEMPTS: attempts,
            **{key: round(1000 * duration_s) for key, duration_s in seconds.items() if duration_s is not None},
        }
        try:
            return ensure_queue(self.core.client, name, topics, {**given, **(settings or {})})
        except (KafkaError, ValueError) as error:
            raise error.with_traceback(None) from None

    def wait_until[T](self, condition: Condition[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
        """Calls `condition` until its result is true, and returns the result.

        Any exception ends the wait, even a failed assertion. To wait for assertions, use `eventually`.

        :param condition: a function without arguments, which may be async
        :param timeout_s: how long to wait, in seconds
        :param what: what the test is waiting for, for the message of a timeout; by default, where the function is
            defined
        :raises WaitTimeoutError: the result was never true; the message has the last one
        :raises ProgramError: a program of `Kit.run` has crashed, and is not started again
        :raises TypeError: the condition is async, and this thread runs an event loop, which the call would block
        """
        __tracebackhide__ = True
        return self.core.waits.wait_until(condition, timeout_s, what)

    def eventually[T](self, check: Check[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
        """Calls `check` until none of its assertions fails, and returns its result.

        :param check: a function without arguments, which may be async
        :param timeout_s: how long to wait, in seconds
        :param what: what the test is waiting for, for the message of a timeout; by default, where the function is
            defined
        :raises WaitTimeoutError: the check never passed; the message has the last failed assertion
        :raises ProgramError: a program of `Kit.run` has crashed, and is not started again
        :raises TypeError: the check returned a false value other than None, so it is a condition for `wait_until`; or
            it is async, and this thread runs an event loop
        """
        __tracebackhide__ = True
        return self.core.waits.eventually(check, timeout_s, what)

    # --- programs ------------------------------------------------------------------------------------------------

    def run(
        self,
        command: Command,
        *,
        restart: bool = True,
        env: Mapping[str, object] | None = None,
        cwd: str | os.PathLike[str] | None = None,
    ) -> Program:
        """Starts a program that is pointed at the cluster. It ends with the test.

        With `restart`, the program's group sessions end with each crash, but its transaction stays open for a while, as
        docs/testing/faults.md describes. Three crashes in a row with no fault between them end the test's waits with
        its last output. Without `restart`, the first crash does so, unless the test takes the exit code with `wait`.

        :param command: a list of words, or a text that is split as a shell would split it. "python" is the Python of
            the test.
        :param restart: whether the program is started again when it crashes, so that the explorer may kill it
        :param env: environment variables to add to those of the test and of `environment()`
        :param cwd: the program's working folder; by default, that of the test
        :raises ProgramError: there is no such command or folder
        :raises ValueError: the command is empty
        """
        __tracebackhide__ = True
        return self.core.programs.run(command, restart=restart, env=env, cwd=cwd)

    def bad_record(self, topic: str | None, kind: BadRecordKind = "malformed") -> None:
        """Puts a bad record ahead of the next records that are seeded into a topic.

        The test fails if nothing is seeded there afterwards.

        :param topic: the topic's name, or None for the next topic that is seeded
        :param kind: "malformed", "null", "empty" or "no_fields" (`{}`) for a record with such a value, which
            `Topic.records` hides; or "duplicate" or "aborted" for a copy of the first seeded record
        :raises ValueError: there is no such kind
        """
        __tracebackhide__ = True
        self.core.client.bad_records.waiting.append(BadRecord(topic, kind))

    # --- faults, and the requests seen ---------------------------------------------------------------------------

    def on(
        self,
        api: str | None = None,
        *,
        nth: int = 1,
        times: int | None = 1,
        rate: float = 1.0,
        seed: int = 0,
        **filters: Unpack[RequestFilter],
    ) -> FaultTarget[Fault]:
        """Selects requests for a fault, which a method of the result adds: `klamm.on("Produce").lose_response()`.

        See docs/testing/faults.md. A fault hits only requests to brokers, unless `api` or `subject` selects those to
        the schema registry, as docs/testing/schemas.md describes.

        A fault after the work skips a write that the broker itself has refused for the moment, for example because the
        topic is still being created, unless it has `times=None`.

        :param api: Kafka's name of the API, such as "Produce", or one of the schema registry, such as "RegisterSchema".
            Without it, requests of all APIs match.
        :param nth: the first matching request to hit, counted from 1
        :param times: how many requests to hit, or None for all
        :param rate: the probability that a matching request is hit; above 0 and at most 1
        :param seed: the seed of the random choices for `rate`
        :param filters: `topic`, `partition`, `group`, `transactional_id`, `subject`, `client` (the client id), `user`
            and `broker` (its id). A request matches a topic or partition if it names it, alone or among others.
        :raises ValueError: no request could match
        :raises TypeError: there is no such filter
        """
        __tracebackhide__ = True
        check_filters(filters)
        selector = Selector(api=api, nth=nth, times=times, rate=rate, seed=seed, **filters)
        return self.core.faults.expect_action(FaultTarget(selector, self.add_fault))

    def add_fault(self, rule: FaultRule, program: Program | None = None) -> Fault:
        """Adds a fault that is given as a value, instead of through `on`.

        :param rule: the requests to hit, and what happens to them
        :param program: the program that the action `kill` kills; by default, the sender of the request
        :raises ValueError: the fault could never fire, or Kafka never behaves that way
        """
        __tracebackhide__ = True
        return self.core.faults.add(rule, program)

    def slow_broker(self, broker: int, seconds: float) -> Fault:
        """Delays every request of clients to a broker, until the fault is removed. This causes no failover.

        :param broker: the broker's id
        :param seconds: how long each request waits
        :raises ValueError: there is no such broker, or `seconds` is negative
        """
        __tracebackhide__ = True
        return self.add_fault(slow_broker(broker, seconds))

    @property
    def bucket(self) -> Bucket[Fault]:
        """The faults of the bucket: `with klamm.bucket.down():`. See docs/testing/buckets.md.

        :raises ClusterStateError: the cluster has none
        """
        __tracebackhide__ = True
        return Bucket(self.cluster, self.add_fault)

    def unfired_faults(self) -> list[Fault]:
        """Returns the faults that have hit no request and are not optional. They fail the test."""
        return self.core.faults.unfired()

    def requests(self, api: str | None = None, **filters: Unpack[RequestFilter]) -> list[SeenRequest]:
        """Returns the requests that clients have sent in this test, oldest first.

        The newest 50,000 are kept, and beside them the newest 5,000 empty fetches and heartbeats.

        :param api: the name of an API, as in `Kit.on`; by default, all
        :param filters: the filters of `Kit.on`
        :raises ValueError: no request could match
        :raises TypeError: there is no such filter
        """
        __tracebackhide__ = True
        return self.cluster.control.requests(api, **filters)

    def timeline(self, last: int = 30, **filters: Unpack[RequestFilter]) -> str:
        """Returns the last requests as a table, without those that only keep a client connected.

        Equal requests in a row share a line. The first requests that a fault has hit are shown however old they are.

        :param last: how many of the most recent lines to show
        :param filters: the filters of `Kit.on`
        :raises ValueError: no request could match
        :raises TypeError: there is no such filter
        """
        return timeline(self.requests(**filters), last)

    def warnings(self) -> list[ClientWarning]:
        """Returns the mistakes of clients since the test began, each with its remedy. See
        docs/testing/client-warnings.md.
        """
        return self.core.warnings.find()


class AsyncKit(Twin[Kit]):
    """The calls of `Kit` that wait, for async code. They never block the event loop.

    Example:

        from klamm.client import AsyncProducer

        # pytest needs a plugin for async tests, such as pytest-asyncio.
        async def test_a_record_is_stored(klamm):
            invoices = await klamm.aio.topic("invoices")
            async with AsyncProducer() as producer:
                await producer.send("invoices", b"1")
            assert len(await invoices.wait_for(1)) == 1
    """

    def __init__(self, kit: Kit) -> None:
        super().__init__(lambda: kit)
        self._kit = kit
        self.time = AsyncMovedTime(lambda: kit.time)

    heal = awaitable(Kit.heal)
    reset = awaitable(Kit.reset)
    restore_from_bucket = awaitable(Kit.restore_from_bucket)
    requests = awaitable(Kit.requests)
    timeline = awaitable(Kit.timeline)
    warnings = awaitable(Kit.warnings)
    assert_exactly_once = awaitable(Kit.assert_exactly_once)
    assert_at_least_once = awaitable(Kit.assert_at_least_once)
    assert_in_order = awaitable(Kit.assert_in_order)

    @must_await
    async def registry_url(self) -> str:
        """Returns `Kit.registry_url`, and waits while the registry starts."""
        __tracebackhide__ = True
        return await in_thread(lambda: self._kit.registry_url)

    @must_await
    async def run(
        self,
        command: Command,
        *,
        restart: bool = True,
        env: Mapping[str, object] | None = None,
        cwd: str | os.PathLike[str] | None = None,
    ) -> AsyncProgram:
        """Starts a program, like `Kit.run`."""
        __tracebackhide__ = True
        return AsyncProgram(self._kit.run(command, restart=restart, env=env, cwd=cwd))

    def on(
        self,
        api: str | None = None,
        *,
        nth: int = 1,
        times: int | None = 1,
        rate: float = 1.0,
        seed: int = 0,
        **filters: Unpack[RequestFilter],
    ) -> FaultTarget[AsyncFault]:
        """Selects requests for a fault whose waits are awaited, like `Kit.on`."""
        __tracebackhide__ = True
        check_filters(filters)
        selector = Selector(api=api, nth=nth, times=times, rate=rate, seed=seed, **filters)
        return self._kit.core.faults.expect_action(FaultTarget(selector, self.add_fault))

    def add_fault(self, rule: FaultRule, program: Program | None = None) -> AsyncFault:
        """Adds a fault, like `Kit.add_fault`."""
        __tracebackhide__ = True
        return AsyncFault(self._kit.add_fault(rule, program))

    def slow_broker(self, broker: int, seconds: float) -> AsyncFault:
        """Delays the requests to a broker, like `Kit.slow_broker`."""
        __tracebackhide__ = True
        return self.add_fault(slow_broker(broker, seconds))

    @property
    def bucket(self) -> Bucket[AsyncFault]:
        """Like `Kit.bucket`."""
        __tracebackhide__ = True
        return Bucket(self._kit.cluster, self.add_fault)

    def topic(
        self,
        name: str,
        partitions: int | None = None,
        *,
        replicas: int | None = None,
        settings: Mapping[str, object] | None = None,
    ) -> AsyncTopic:
        """Returns a topic, like `Kit.topic`. Await the result, or one of its methods.

        :param name: the topic's name
        :param partitions: the number of partitions, as in `Kit.topic`
        :param replicas: the number of replicas of each partition, as in `Kit.topic`
        :param settings: settings of the topic, as in `Kit.topic`
        """
        is_change = partitions is not None or replicas is not None or settings is not None
        note_use = expect_await("topic") if is_change else lambda: None

        def create() -> Topic:
            note_use()
            return self._kit.topic(name, partitions, replicas=replicas, settings=settings)

        return AsyncTopic(name, create)

    def group(self, name: str) -> AsyncGroup:
        """Returns a consumer group, like `Kit.group`."""
        group = self._kit.group(name)
        return AsyncGroup(lambda: group)

    @must_await
    async def queue(
        self,
        name: str,
        *topics: str,
        attempts: int | None = None,
        lock_s: float | None = None,
        backoff_s: float | None = None,
        settings: Mapping[str, object] | None = None,
    ) -> AsyncQueue:
        """Returns a queue, like `Kit.queue`."""
        __tracebackhide__ = True
        options: dict[str, Any] = {"attempts": attempts, "lock_s": lock_s, "backoff_s": backoff_s, "settings": settings}
        queue = await in_thread(lambda: self._kit.queue(name, *topics, **options))
        return AsyncQueue(lambda: queue)

    @must_await
    async def wait_until[T](self, condition: Condition[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
        """Waits until the condition is true, like `Kit.wait_until`. The condition runs in the calling task.

        :param condition: a function without arguments, which may be async
        :param timeout_s: how long to wait, in seconds
        :param what: what the test is waiting for, for the message of a timeout; by default, where the function is
            defined
        :raises WaitTimeoutError: the result was never true; the message has the last one
        :raises ProgramError: a program of `Kit.run` has crashed, and is not started again
        """
        __tracebackhide__ = True
        return await self._kit.core.waits.async_wait_until(condition, timeout_s, what)

    @must_await
    async def eventually[T](self, check: Check[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
        """Waits until the check passes, like `Kit.eventually`. The check runs in the calling task.

        :param check: a function without arguments, which may be async
        :param timeout_s: how long to wait, in seconds
        :param what: what the test is waiting for, for the message of a timeout; by default, where the function is
            defined
        :raises WaitTimeoutError: the check never passed; the message has the last failed assertion
        :raises ProgramError: a program of `Kit.run` has crashed, and is not started again
        :raises TypeError: the check returned a false value other than None, so it is a condition for `wait_until`
        """
        __tracebackhide__ = True
        return await self._kit.core.waits.async_eventually(check, timeout_s, what)
