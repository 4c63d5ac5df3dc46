"""A member of the metadata quorum on an asyncio loop, and the only module that imports pysyncobj.

The library is pinned to the release that was reviewed line by line, because private methods of it are overridden here
(hardening.py), and another release may differ in them. The library itself is not patched: each node runs on its own
subclass, whose methods use this node's clock and journal where the library reads globals.
"""

import _socket
import asyncio
import logging
import socket
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from functools import partial
from operator import attrgetter
from pathlib import Path
from random import Random
from types import FunctionType
from typing import Any, Final

from ...base.clock import Clock
from ...base.invariant import InvariantError, invariant
from ...node.process.file_system import is_out_of_space
from ...node.process.hidden_package import hidden_package
from ...proto.identifiers import NodeId
from ...proto.raft_pb2 import RaftMessage
from .contract import (
    ENTRY_BYTES_MAX,
    DataFolderError,
    NotRaftLeaderError,
    OutcomeUnknownError,
    RaftConfig,
    RaftError,
    RaftRole,
    RaftTransport,
    StateError,
    StateMachine,
)
from .core import RaftCore
from .durable_files import DurableFiles
from .hardening import HardenedRaft
from .library_names import OVERRIDES
from .messages import Applier
from .quorum_folder import QuorumFolder, readmit
from .reconfiguration import Observer
from .voters import Voter, VoterChange, VoterSet, places

logger = logging.getLogger(__name__)

# The library would import it for its own transport, which is not used here. That takes 50 ms and 7 MB.
with hidden_package("cryptography"):
    import pysyncobj.syncobj as library
    from pysyncobj.node import Node
    from pysyncobj.version import VERSION

__all__ = [
    "DataFolderError",
    "NotRaftLeaderError",
    "OutcomeUnknownError",
    "RaftConfig",
    "RaftError",
    "RaftNode",
    "RaftRole",
    "RaftTransport",
    "StateMachine",
]

LIBRARY_VERSION: Final = "0.3.17"
_NEVER: Final = 1 << 62
_RETURN_S: Final = 1.0
"""How long a node stays out of the quorum after a write that had no space; then twice as long each time."""
_RETURN_S_MAX: Final = 8.0
# On import the library replaces this function on every system, by one that works only on Windows.
socket.inet_ntop = _socket.inet_ntop
invariant(VERSION == LIBRARY_VERSION, f"pysyncobj {VERSION} is installed; only {LIBRARY_VERSION} was checked")


class RaftNode:
    """One controller in the quorum. All calls must come from one event loop."""

    def __init__(
        self,
        *,
        node_id: NodeId,
        voters: Mapping[NodeId, tuple[str, int]],
        data_folder: Path,
        state_machine: StateMachine,
        transport: RaftTransport,
        clock: Clock,
        config: RaftConfig,
        on_role_change: Callable[[RaftRole, int], None],
        on_failure: Callable[[Exception], None] | None = None,
        random: Random | None = None,
        file_system: DurableFiles | None = None,
        decision_version: int = 0,
        on_file_repaired: Callable[[str], None] = lambda _: None,
        allowance_ms: Callable[[], int] = lambda: 0,
    ) -> None:
        """Creates the node.

        `voters` are those in the configuration. They count until the log has some (voters.py), and show the way to the
        quorum afterwards.

        `on_role_change(LEADER, term)` is called once everything committed before that term is applied.

        `decision_version` is sent to the others with every message, see `decision_version_of_all`.

        `allowance_ms` returns how much longer than `config` says the others may be silent, because the state is large.

        `on_failure` is called when the node has stopped because the disk failed or an invariant broke. The process
        should end too, because its state cannot be trusted. If the disk is only full, the node leaves the quorum and
        comes back by itself.
        """
        self._node_id = node_id
        self._voters = dict(voters)
        self._data_folder = data_folder
        self._state_machine = state_machine
        self._transport = transport
        self._clock = clock
        self._config = config
        self._on_role_change = on_role_change
        self.on_caught_up: Callable[[], None] | None = None
        """Called once, when the state machine is current for the first time, and before this node is told to lead."""
        self._on_failure = on_failure
        self._on_file_repaired = on_file_repaired
        self._allowance_ms = allowance_ms
        self._random = random or Random()
        self._file_system = file_system
        self._decision_versions = {node_id: decision_version}
        self._core: RaftCore | None = None
        self._reached: tuple[VoterSet, Mapping[NodeId, Voter]] | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._step_scheduled = False
        self._timer: asyncio.Handle | None = None
        self._return: asyncio.TimerHandle | None = None  # while the disk is full
        self._return_s = _RETURN_S
        self._left_ms = -60_000
        self._timer_due_s = 0.0  # kept here, because a timer handle of uvloop that is due at once does not have it

    async def start(self) -> None:
        """Opens the data folder and joins the quorum. If the folder has no marker, the node does nothing and has no
        vote.

        :raises DataFolderError: the folder is damaged, in use, or another controller's; the message says what to do
        """
        self._loop = asyncio.get_running_loop()
        folder = self._open_folder()
        if folder is None:
            logger.error(
                "data_folder_not_formatted node=%d folder=%s action=%s",
                self._node_id,
                self._data_folder,
                "klamm node format: `new` for a brand-new quorum, `readmit` for a wiped controller; "
                "`klamm recover` if most controllers are wiped",
            )
            self._on_role_change(RaftRole.NON_VOTER, 0)
            return
        if folder.is_learner and len(self._voters) == 1 and not folder.properties.follows_log:
            folder.close()
            raise DataFolderError(
                f"{self._data_folder}: this is the only controller of its quorum, so it cannot copy lost data from "
                "others; run `klamm recover`, or start a new quorum"
            )
        self._core = self._make_core(folder)
        # Includes the voters: nodes with different voters could form two majorities without a common member.
        token = cluster_token(folder.properties.quorum_id, folder.properties.voters)
        await self._transport.start(token, self._on_message, self._on_connection)
        self._reach()
        self._step()

    def listens_at(self, address: tuple[str, int]) -> None:
        """Says where others reach this node, if that is not in the configuration. Call it before `start`."""
        self._voters[self._node_id] = address

    def introduce(self, addresses: Mapping[NodeId, tuple[str, int]]) -> None:
        """Gives the node the addresses of other controllers, unless it already has them."""
        for node_id, address in addresses.items():
            self._voters.setdefault(node_id, address)
            if self._core is not None:
                self._core.introduce(node_id)
        self._reach()

    def _reach(self) -> None:
        """Keeps connections to all controllers that are known."""
        core = self._core
        if core is None:
            return
        others = self._places(core)
        others.pop(self._node_id, None)
        self._reached = (core.voters, dict(core.met))
        self._transport.reach(others)

    def _places(self, core: RaftCore) -> dict[NodeId, tuple[str, int]]:
        """Returns the addresses of the controllers.

        The configuration counts for those that are in every file from the start.
        """
        known = (*core.voters.voters.values(), *core.met.values())
        return places(known, joined=False) | self._voters | places(known, joined=True)

    def _open_folder(self) -> QuorumFolder | None:
        return QuorumFolder.open(
            self._data_folder, node_id=self._node_id, voters=self._voters.keys(), file_system=self._file_system
        )

    def _make_core(self, folder: QuorumFolder) -> RaftCore:
        try:
            return make_core(
                node_id=self._node_id,
                voters=self._voters,
                folder=folder,
                state_machine=self._state_machine,
                clock=self._clock,
                config=self._config,
                random=self._random,
            )
        except BaseException as error:
            folder.close()
            if isinstance(error, StateError):
                raise self._with_folder(error) from error
            raise

    async def stop(self) -> None:
        """Leaves the quorum. Pending proposals get OutcomeUnknownError. Idempotent."""
        if self._return is not None:
            self._return.cancel()
        self._close()
        await self._transport.stop()

    def repair_files(self) -> None:
        """Rewrites the files that differ from what is in memory, and calls `on_file_repaired` for each."""
        try:
            for name in self._core.repair_files() if self._core else ():
                logger.error("controller_file_repaired node=%d file=%s", self._node_id, self._data_folder / name)
                self._on_file_repaired(name)
        except OSError as error:
            self._fail(error)

    async def propose(self, command: bytes, *, timeout_ms: int) -> bytes:
        """Appends a command and returns the result of `apply`. b"" is a barrier: it returns once everything before it
        is applied. During a hand-over, the command waits for its end.

        :raises NotRaftLeaderError: nothing was appended
        :raises OutcomeUnknownError: it may or may not be committed
        """
        if self._core is None or self._loop is None:
            raise NotRaftLeaderError(None)
        response: asyncio.Future[bytes] = self._loop.create_future()
        core = self._core
        proposal = core.propose(command, partial(_complete, response))
        self._schedule_step()
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                return await response
        except TimeoutError:
            raise OutcomeUnknownError(f"the command was not committed within {timeout_ms} ms") from None
        finally:
            core.abandon(proposal)

    def hand_over(self, avoid: Collection[NodeId] = ()) -> NodeId | None:
        """Begins to transfer the leadership to another controller, none of `avoid` (transfer.py).

        Returns the transferee, also that of a transfer that is already under way; None if this node does not lead, or
        no other voter is live. A transfer is aborted after an election timeout, so call this again if the role does
        not change.
        """
        transferee = self._core.hand_over(avoid) if self._core else None
        if transferee is not None:
            self._schedule_step()
        return transferee

    async def change_voters(self, change: VoterChange, *, timeout_ms: int) -> None:
        """Adds or removes one voter. Returns once that is committed.

        :raises NotRaftLeaderError: nothing was changed; this controller does not lead, or has just handed over
        :raises VoterChangeError: nothing was changed; the message says why
        :raises OutcomeUnknownError: it may or may not be changed
        """
        if self._core is None or self._loop is None:
            raise NotRaftLeaderError(None)
        response: asyncio.Future[bytes] = self._loop.create_future()
        core = self._core
        core.change_voters(change, partial(_complete, response))
        self._schedule_step()
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                await response
        except TimeoutError:
            raise OutcomeUnknownError(f"the change was not committed within {timeout_ms} ms") from None
        finally:
            core.abandon_change(change)

    @property
    def voters(self) -> Mapping[NodeId, Voter]:
        """The voters and their addresses, as far as this node knows."""
        if self._core is None:
            return {node_id: Voter(node_id, b"", *address) for node_id, address in self._voters.items()}
        return self._core.voters.at(self._places(self._core)).voters

    @property
    def is_observer(self) -> bool:
        """True for a controller that was not added yet, or was removed."""
        return self._core is not None and self._core.is_observer

    @property
    def observers(self) -> Mapping[NodeId, Observer]:
        """The controllers without a vote that follow the log; none unless this one leads."""
        return self._core.observers if self._core else {}

    @property
    def are_voters_in_log(self) -> bool:
        """True once the voters have changed, and need not be those of the configuration."""
        return self._core is not None and self._core.are_voters_in_log

    @property
    def role(self) -> RaftRole:
        """LEADER only once everything committed before this term is applied."""
        return self._core.role if self._core else RaftRole.NON_VOTER

    @property
    def is_voter(self) -> bool:
        """False for a wiped controller until it is re-admitted and has caught up."""
        return self.role is not RaftRole.NON_VOTER

    @property
    def is_formatted(self) -> bool:
        """True if the data folder belongs to a quorum, so that this node may write to it."""
        return self._core is not None or self._return is not None

    @property
    def term(self) -> int:
        """The current term."""
        return self._core.term if self._core else 0

    @property
    def leader_id(self) -> NodeId | None:
        """The leader, as far as this node knows."""
        return self._core.leader_id if self._core else None

    @property
    def voted_for(self) -> NodeId | None:
        """The candidate that this node has voted for in this term."""
        return self._core.voted_for if self._core else None

    @property
    def commit_index(self) -> int:
        """Index of the last entry known to be committed."""
        return self._core.commit_index if self._core else 0

    @property
    def last_index(self) -> int:
        """Index of the last entry in the log."""
        return self._core.last_index if self._core else 0

    @property
    def last_applied(self) -> int:
        """Index of the last entry that the state machine has seen."""
        return self._core.last_applied if self._core else 0

    @property
    def quorum_id(self) -> str:
        """The name of the quorum; "" if the folder is not formatted."""
        return self._core.quorum_id if self._core else ""

    @property
    def participants(self) -> tuple[NodeId, ...]:
        """The controllers that have ever taken part, as far as this one knows; none if its folder is not formatted."""
        return self._core.participants if self._core else ()

    def lag_of(self, node_id: NodeId) -> int | None:
        """Returns the number of entries that a node lacks; None unless this node leads."""
        return self._core.lag_of(node_id) if self._core else None

    def times_of(self, node_id: NodeId, *, is_observer: bool = False) -> tuple[int | None, int | None]:
        """Returns when a node was last heard, and last caught up, in milliseconds since 1970.

        Only a leader knows them, and only those of its own term. For itself both are the present.
        """
        wall_ms = self._clock.wall_ms()
        if node_id == self._node_id and self.role is RaftRole.LEADER:
            return wall_ms, wall_ms
        times = self._core.times_of(node_id, is_observer=is_observer) if self._core else None
        if times is None:
            return None, None
        origin_ms = wall_ms - self._clock.monotonic_ms()
        caught_up_ms = None if times.caught_up_at is None else origin_ms + round(1000 * times.caught_up_at)
        return origin_ms + round(1000 * times.heard_at), caught_up_ms

    @property
    def decision_version_of_all(self) -> int:
        """The newest version that every voter knows; 0 until all voters were heard from."""
        voters = self._core.voters.voters if self._core else self._voters
        return min((self._decision_versions.get(voter, 0) for voter in voters), default=0)

    def is_reachable(self, node_id: NodeId) -> bool:
        """Returns True if there is a connection to the node; always for itself."""
        return node_id == self._node_id or self._transport.is_connected(node_id)

    @staticmethod
    def readmit(data_folder: Path, quorum_id: str, *, set_aside: bool = False) -> None:
        """Lets a wiped controller join its quorum again, empty; see `quorum_folder.readmit`."""
        readmit(data_folder, quorum_id, learner_id=Random().getrandbits(62) + 1, set_aside=set_aside)

    def _on_message(self, sender: NodeId, message: RaftMessage) -> None:
        self._decision_versions[sender] = message.decision_version
        self._feed(lambda core: core.receive(sender, message))

    def _on_connection(self, node_id: NodeId, connected: bool) -> None:
        self._feed(lambda core: core.connection_changed(node_id, connected))

    def _feed(self, call: Callable[[RaftCore], None]) -> None:
        if self._core is None:
            return
        try:
            call(self._core)
        except Exception as error:  # noqa: BLE001 - as in _step
            self._fail(error)
            return
        self._schedule_step()

    def _schedule_step(self) -> None:
        """Schedules one sync and one send for everything that arrives in this iteration of the loop."""
        if not self._step_scheduled and self._loop is not None:
            self._step_scheduled = True
            self._loop.call_soon(self._step)

    def _step(self) -> None:
        self._step_scheduled = False
        if self._core is None or self._loop is None:
            return
        try:
            self._core.extend_timeouts(self._allowance_ms())
            self._send(self._core.tick())
            if self._core.is_synced:
                self._send_responses()
            else:
                self._loop.call_soon(self._sync)  # after sending, so that all disks work at once
            if self._reached != (self._core.voters, self._core.met):
                self._reach()
            self._arm_timer(self._loop, self._core)
            if self.on_caught_up is not None and self._core.is_caught_up:
                on_caught_up, self.on_caught_up = self.on_caught_up, None
                on_caught_up()
            for role, term in self._core.take_role_changes():
                self._on_role_change(role, term)
            if self._core is not None and self._core.is_file_check_due:
                self.repair_files()
        except Exception as error:  # noqa: BLE001 - the outermost frame: whatever broke, this node's state is not to be trusted
            self._fail(error)

    def _sync(self) -> None:
        try:
            self._send_responses()
        except Exception as error:  # noqa: BLE001 - as in _step
            self._fail(error)

    def _send_responses(self) -> None:
        if self._core is not None:
            self._send(self._core.sync())

    def _send(self, messages: Iterable[tuple[NodeId, RaftMessage]]) -> None:
        for node_id, message in messages:
            message.decision_version = self._decision_versions[self._node_id]
            self._transport.send(node_id, message)

    def _arm_timer(self, loop: asyncio.AbstractEventLoop, core: RaftCore) -> None:
        wait_s = max(core.next_step_s() - self._clock.monotonic_ms() / 1000, 0.0) + 0.001
        due = loop.time() + wait_s
        if self._timer is not None:
            if loop.time() < self._timer_due_s <= due:
                return  # it fires early and is set again, which is cheaper than a new timer for each message
            self._timer.cancel()
        self._timer = loop.call_at(due, self._timer_fired)
        self._timer_due_s = due

    def _timer_fired(self) -> None:
        self._timer = None  # it may fire too early, because uvloop rounds to milliseconds
        self._step()

    def _leave_until_there_is_space(self, error: Exception) -> None:
        """Leaves the quorum as if the process had been killed, and comes back as if it had been started again.

        What a failed write has left on the disk was never acknowledged, so the next start truncates it.
        """
        now_ms = self._clock.monotonic_ms()
        self._return_s = min(2 * self._return_s, _RETURN_S_MAX) if now_ms < self._left_ms + 60_000 else _RETURN_S
        self._left_ms = now_ms
        logger.error(
            "controller_disk_full node=%d folder=%s error=%s retry_in_s=%g action=%s",
            self._node_id,
            self._data_folder,
            error,
            self._return_s,
            "this controller does not take part in the quorum until there is space",
        )
        with suppress(OSError):  # the full disk accepts no last note either
            self._close()
        if self._loop is not None:
            self._return = self._loop.call_later(self._return_s, self._come_back)

    def _come_back(self) -> None:
        self._return = None
        try:
            folder = self._open_folder()
            invariant(folder is not None, f"{self._data_folder} was emptied while the controller was running")
            assert folder is not None
            self._state_machine.reset()
            self._core = self._make_core(folder)
        except Exception as error:  # noqa: BLE001 - as in _step
            self._fail(error)
            return
        logger.warning("controller_disk_tried_again node=%d folder=%s", self._node_id, self._data_folder)
        self._step()

    def _fail(self, error: Exception) -> None:
        if isinstance(error, OSError) and is_out_of_space(error):
            self._leave_until_there_is_space(error)
            return
        if isinstance(error, StateError):
            error = self._with_folder(error)
        what = "broken invariant" if isinstance(error, InvariantError) else type(error).__name__
        trace = None if isinstance(error, DataFolderError) else error  # its message is enough
        logger.critical("raft_node_failed node=%d term=%d reason=%s", self._node_id, self.term, what, exc_info=trace)
        try:
            self._close()
        except OSError as closing:  # the failed disk accepts no last note either
            logger.error("raft_node_close_failed node=%d error=%s", self._node_id, closing)
        finally:  # the role callback may be what failed, and may fail again here
            if self._on_failure is not None:
                self._on_failure(error)

    def _with_folder(self, error: StateError) -> DataFolderError:
        """Turns an error of the state machine into one of the folder, because the next start would fail in the same
        way.
        """
        return DataFolderError(f"{self._data_folder}: {error}")

    def _close(self) -> None:
        core, self._core = self._core, None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if core is not None:
            led = core.role is RaftRole.LEADER
            term = core.term
            try:
                core.close()
            finally:
                if led:
                    self._on_role_change(RaftRole.FOLLOWER, term)


def cluster_token(quorum_id: str, voters: Collection[NodeId]) -> str:
    """Names the quorum in messages, with the voters in the configuration: nodes with different ones could form two
    majorities without a common member. A controller that joined later has none (`transport.is_same_quorum`)."""
    return f"{quorum_id}/{','.join(str(voter) for voter in sorted(voters))}"


def _complete(response: asyncio.Future[bytes], result: bytes | Exception) -> None:
    if response.done():
        return
    if isinstance(result, Exception):
        response.set_exception(result)
    else:
        response.set_result(result)


def make_core(
    *,
    node_id: NodeId,
    voters: Mapping[NodeId, tuple[str, int]] | Collection[NodeId],
    folder: QuorumFolder,
    state_machine: StateMachine,
    clock: Clock,
    config: RaftConfig,
    random: Random,
) -> RaftCore:
    """Creates a `RaftCore` with the library. `voters` are those in the configuration, with their addresses if known."""
    addresses = voters if isinstance(voters, Mapping) else {}

    def voter_at(voter: NodeId) -> Voter:
        return Voter(voter, folder.directory_id if voter == node_id else b"", *addresses.get(voter, ("", 0)))

    def make_library(
        *, folder: QuorumFolder, applier: Applier, config: RaftConfig, clock: Clock, random: Random
    ) -> HardenedRaft:
        def now() -> float:
            return clock.monotonic_ms() / 1000

        seams = {"monotonicTime": now, "createJournal": lambda _: folder.journal}
        overrides = {theirs: property(attrgetter(ours)) for theirs, ours in OVERRIDES.items()}
        node_class = type("KlammRaft", (HardenedRaft, _with_globals(library.SyncObj, seams)), overrides)
        transport = _LibraryTransport()
        node: HardenedRaft = node_class(
            folder=folder,
            applier=applier,
            config=config,
            now=now,
            random=random,
            self_voter=voter_at(node_id),
            first_voters=VoterSet.of(map(voter_at, folder.properties.voters)),
            make_node=Node,
            library_arguments={"conf": _library_config(config), "transport": transport},
        )
        transport.send = node.send
        return node

    core = RaftCore(
        node_id=node_id,
        folder=folder,
        state_machine=state_machine,
        clock=clock,
        config=config,
        random=random,
        library=make_library,
    )
    for voter in voters:
        core.introduce(voter)
    return core


def _library_config(config: RaftConfig) -> Any:
    return library.SyncObjConf(
        autoTick=False,
        # "Batch" only means that the library does not send entries itself; send_what_is_new does so after every step.
        appendEntriesUseBatch=True,
        appendEntriesPeriod=config.heartbeat_interval_ms / 1000,
        appendEntriesBatchSizeBytes=ENTRY_BYTES_MAX + 1024,  # more than any entry: none is sent in pickled parts
        raftMinTimeout=config.election_timeout_ms_min / 1000,
        raftMaxTimeout=config.election_timeout_ms_max / 1000,
        connectionTimeout=config.election_timeout_ms_max / 1000,
        leaderFallbackTimeout=config.leader_fallback_timeout_ms / 1000,
        dynamicMembershipChange=False,
        useFork=False,
        logCompactionMinEntries=_NEVER,  # RaftCore decides when
        logCompactionMinTime=_NEVER,
    )


def _with_globals(base: type, names: Mapping[str, Any]) -> type:
    """Returns a subclass whose methods have the same code, but use `names` in place of globals of their module."""
    namespace = {**vars(library), **names}
    methods = {
        name: FunctionType(method.__code__, namespace, name, method.__defaults__, method.__closure__)
        for name, method in vars(base).items()
        if isinstance(method, FunctionType)
    }
    return type(base.__name__, (base,), methods)


class _LibraryTransport:
    """The library's transport. It passes messages on; incoming ones do not come through here."""

    ready = True
    send: Callable[[Any, Mapping[str, Any]], bool]

    def _ignore(self, *_: Any) -> None:
        """Does nothing: members never change, and the real transport handles connections and incoming messages."""

    setOnNodeConnectedCallback = _ignore
    setOnNodeDisconnectedCallback = _ignore
    setOnMessageReceivedCallback = _ignore
    setOnReadonlyNodeConnectedCallback = _ignore
    setOnReadonlyNodeDisconnectedCallback = _ignore
    setOnUtilityMessageCallback = _ignore
    addNode = _ignore
    dropNode = _ignore

    def destroy(self) -> None:
        """Does nothing: there is nothing to release."""
