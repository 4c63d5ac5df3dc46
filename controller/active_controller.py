"""The work of the active controller: it accepts commands and proposes them to Raft.

A Raft leader becomes active once its BecomeController command has been applied. From then on its epoch (the Raft term)
is in the image, and every state machine rejects commands of earlier epochs.

Deciding is a pure function, so the active controller first *stamps* each command with everything else: the time, the
epoch, random values, topic ids, and which brokers are alive. proposer.py then decides and commits it.
"""

import asyncio
import base64
import hashlib
import logging
import secrets
import uuid
from collections import deque
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from time import perf_counter
from typing import Final, Protocol

from ..base.background import start_task
from ..base.clock import Clock
from ..cluster.features import METADATA_VERSION
from ..cluster.image import MetadataImage
from ..cluster.records import CONTROLLER_FILE_NAME
from ..cluster.security.scram_credential import ScramCredential
from ..node.problems import Problems
from ..node.security.audit_trail import AuditTrail, log_change
from ..node.security.authorization import Authorization
from ..node.security.command_permissions import missing_permission
from ..node.security.settings_access import name_replaced_settings
from ..proto.command_pb2 import (
    ELECTION_UNCLEAN,
    BecomeControllerCommand,
    Command,
    CommandResponse,
    ControllerFileCommand,
    ElectByLogsCommand,
    ElectLeadersCommand,
)
from ..proto.errors import ErrorCode
from ..proto.identifiers import NONE_ID, BrokerId, ControllerEpoch, NodeId
from ..proto.metadata_pb2 import MetadataRecord
from .change_audit import log_changes
from .decisions.activation import first_producer_id
from .decisions.features import update_problem
from .decisions.file_settings import file_records
from .decisions.limits import ENTRIES_PER_COMMAND_MAX
from .decisions.reassignment import is_target_damaged
from .decisions.security import SECRET_BYTES
from .history_check import HistoryCheck
from .late_brokers import expect_brokers, with_replication_advice
from .mutation_quota import FREE, MutationQuota
from .proposer import Proposer
from .raft.contract import COMMAND_BYTES_MAX, NotRaftLeaderError, OutcomeUnknownError, RaftRole, VoterChangeError
from .raft.voters import Voter, VoterChange
from .state_machine import MetadataStateMachine

logger = logging.getLogger(__name__)

PROPOSALS_MAX: Final = 1_000
"""The most commands that may be in progress. More are rejected, so that memory stays bounded if the quorum is stuck."""
PROPOSE_TIMEOUT_MS: Final = 2_000
"""The default time to wait for a command. It may still be committed after the wait has ended."""
PROPOSE_TIMEOUT_MS_MAX: Final = 30_000
"""The longest time to wait for a command. The wait ends sooner if the leader loses its majority and steps down."""
_COMMITS_TIMED: Final = 100

VOTER_CHANGES: Final = frozenset({"add_controller", "remove_controller"})
"""The commands that change the quorum itself. Raft handles them, and they do not enter the metadata log."""

INTERNAL_COMMANDS: Final = frozenset(
    {"become_controller", "fence_brokers", "unfence_broker", "elect_by_logs", "depose_leaders", "controller_file"}
)
"""Only a controller itself may propose these."""


class Raft(Protocol):
    """The part of `RaftNode` that the active controller uses. Tests supply a fake."""

    @property
    def role(self) -> RaftRole: ...

    @property
    def term(self) -> int: ...

    @property
    def leader_id(self) -> NodeId | None: ...

    @property
    def decision_version_of_all(self) -> int: ...

    @property
    def voters(self) -> Mapping[NodeId, Voter]: ...

    async def propose(self, command: bytes, *, timeout_ms: int) -> bytes: ...

    async def change_voters(self, change: VoterChange, *, timeout_ms: int) -> None: ...


class ActiveController:
    """Accepts commands while this controller is active. It must be used from a single event loop."""

    def __init__(
        self,
        *,
        node_id: NodeId,
        raft: Raft,
        machine: MetadataStateMachine,
        clock: Clock,
        file_settings: Mapping[str, str],
        is_broker_alive: Callable[[BrokerId], bool],
        on_active: Callable[[], None],
        on_resigned: Callable[[], None],
        on_fatal: Callable[[Exception], None] | None = None,
        authorization: Authorization | None = None,
        first_users: Callable[[], Iterable[ScramCredential]] = tuple,
        problems: Problems | None = None,
        damaged_replicas: Callable[[], Container[tuple[str, int, int]]] = frozenset,
        best_logs: Callable[[ElectLeadersCommand], ElectByLogsCommand] = lambda _: ElectByLogsCommand(),
    ) -> None:
        """Creates the controller, which is not active yet.

        :param file_settings: the cluster-wide settings in this controller's configuration file
        :param on_fatal: stops the node if it leads the quorum but fails to become active, so that another one can
        :param first_users: returns the users to create, if this becomes the first active controller of a new cluster
        """
        self._node_id = node_id
        self._raft = raft
        self._machine = machine
        self._clock = clock
        self._file_settings = file_settings
        self._is_broker_alive = is_broker_alive
        self._on_active = on_active
        self._on_resigned = on_resigned
        self._on_fatal = on_fatal
        self._authorization = authorization or Authorization()
        self._first_users = first_users
        self._best_logs = best_logs
        self._damaged_replicas = damaged_replicas
        self.problems: Final = problems or Problems(clock, controller_id=node_id)
        """The problems that this controller has found, whether it is active or not. DescribeQuorum returns them."""
        self.history: Final = HistoryCheck(lambda: machine.state, self.problems, self._commit_barrier, self._resign)
        self._trail = AuditTrail()
        self._started_ms = clock.wall_ms()
        machine.on_records = self._audit
        self._mutations = MutationQuota()
        self._epoch: ControllerEpoch | None = None  # None unless this controller is active
        self._becoming: asyncio.Task[None] | None = None
        self._under_way = 0
        self._proposer = Proposer(machine, raft)
        self.commit_seconds: Final[deque[float]] = deque(maxlen=_COMMITS_TIMED)
        """How long the last commands took to be committed and applied."""

    @property
    def is_active(self) -> bool:
        """True if this controller takes commands."""
        return self._epoch is not None and self._raft.role is RaftRole.LEADER and self._raft.term == self._epoch

    @property
    def image(self) -> MetadataImage:
        """The committed metadata that this controller has applied."""
        return self._machine.image

    @property
    def active_id(self) -> NodeId | None:
        """The id of the active controller, as far as this one knows."""
        return self._node_id if self.is_active else self._raft.leader_id

    def role_changed(self, role: RaftRole, term: int) -> None:
        """Handles a change of the Raft node's role or term. LEADER is reported once the state machine is current."""
        self._resign()
        if role is RaftRole.LEADER and not self.history.is_behind:
            self._becoming = start_task(self._become_active(term), name="become-controller", on_fatal=self._on_fatal)

    async def stop(self) -> None:
        """Resigns, and ends the background tasks."""
        becoming = self._becoming
        self._resign()
        if becoming is not None:
            await asyncio.wait({becoming})
        await self.history.stop()

    async def submit(self, command: Command, *, timeout_ms: int) -> CommandResponse:
        """Checks a command from a broker or a client, proposes it, and returns its response."""
        kind = command.WhichOneof("command")
        if kind is None or kind in INTERNAL_COMMANDS:
            return self._refused(ErrorCode.INVALID_REQUEST, f"command {kind or 'of unknown kind'} is not accepted")
        if len(command.request_id) != 16:
            return self._refused(ErrorCode.INVALID_REQUEST, "request_id must be 16 bytes")
        if not self.is_active:  # its ACLs may be outdated or not loaded yet, so it must not check permissions
            return self._refused(ErrorCode.NOT_CONTROLLER)
        missing = missing_permission(command, self._machine.image, self._authorization)
        if missing is not None:
            self._trail.denied(missing.question, self._clock.monotonic_ms())
            return self._refused(missing.error, missing.message)
        if kind == "update_features":
            problem = update_problem(command.update_features, self.image, self._raft.decision_version_of_all)
            if problem is not None:
                return self._refused(ErrorCode.INVALID_UPDATE_VERSION, problem)
            if command.update_features.validate_only:
                return CommandResponse(
                    metadata_end_offset=self._machine.image.end_offset, active_controller_id=self._id_on_wire()
                )
        if command.principal:
            command.request_id = _owned_id(command)
            name_replaced_settings(command, self._machine.image)
        timeout_ms = max(1, min(timeout_ms, PROPOSE_TIMEOUT_MS_MAX))
        if kind in VOTER_CHANGES:
            return await self._change_voters(command, timeout_ms)
        by_default = set()
        if kind == "create_topics":
            by_default = expect_brokers(command.create_topics, self.image, len(self._raft.voters))
        charge = FREE
        if self._machine.state.responses.get(command.request_id) is None:  # a repeated command counts once
            partitions = int({**self._file_settings, **self.image.cluster_defaults()}.get("num.partitions", 1))
            charge = self._mutations.charge(command, self._machine.image, self._clock.monotonic_ms(), partitions)
        if charge.refused_ms:
            message = f"the quota controller_mutation_rate is exceeded; try again in {charge.refused_ms} ms"
            response = self._refused(ErrorCode.THROTTLING_QUOTA_EXCEEDED, message)
        else:
            response = await self._propose_past_shutdowns(command, timeout_ms)
        if kind == "unregister_broker" and not response.error_code:
            await self._publish_file_settings()
        if by_default:
            response = with_replication_advice(response, by_default)
        pause_ms = charge.settle(response, self._clock.monotonic_ms())
        response.throttle_time_ms = charge.refused_ms if command.refuses_excess else pause_ms
        return response

    async def _propose_past_shutdowns(self, command: Command, timeout_ms: int) -> CommandResponse:
        """Proposes a command. If it has to wait for a stopping broker, proposes it again after each change."""
        deadline_ms = self._clock.monotonic_ms() + timeout_ms
        while True:
            response = await self.propose(command, timeout_ms=max(1, deadline_ms - self._clock.monotonic_ms()))
            if response.error_code != ErrorCode.BROKER_NOT_AVAILABLE:
                return response
            try:
                async with asyncio.timeout((deadline_ms - self._clock.monotonic_ms()) / 1000):
                    while self.is_active and self.image.end_offset == response.metadata_end_offset:
                        await self._machine.log.wait_for_change()
            except TimeoutError:
                return self._refused(ErrorCode.REQUEST_TIMED_OUT, f"{response.error_message}; try again")

    async def propose(self, command: Command, *, timeout_ms: int = PROPOSE_TIMEOUT_MS) -> CommandResponse:
        """Stamps a command, and waits until it is committed and applied.

        The response is NOT_CONTROLLER if the command was not accepted, REQUEST_TIMED_OUT if its outcome is unknown.
        """
        epoch = self._epoch
        if epoch is None or not self.is_active:
            return self._refused(ErrorCode.NOT_CONTROLLER)
        if self._under_way >= PROPOSALS_MAX:
            return self._refused(ErrorCode.THROTTLING_QUOTA_EXCEEDED, f"{PROPOSALS_MAX} commands are under way")
        if len(command.create_topics.topics) > ENTRIES_PER_COMMAND_MAX:
            # Checked before the decision, because a message can name millions of topics, and giving each an id would
            # take a minute.
            return self._refused(ErrorCode.INVALID_REQUEST, f"at most {ENTRIES_PER_COMMAND_MAX} topics in one request")
        self._stamp(command, epoch)
        size = command.ByteSize()
        if size > COMMAND_BYTES_MAX:  # including its stamps, such as topic ids
            return self._refused(
                ErrorCode.INVALID_REQUEST, f"the command has {size} bytes; at most {COMMAND_BYTES_MAX}"
            )
        self._under_way += 1
        begun = perf_counter()
        try:
            response = await self._commit(command, timeout_ms)
            self.commit_seconds.append(perf_counter() - begun)
        except NotRaftLeaderError:
            return self._refused(ErrorCode.NOT_CONTROLLER)
        except OutcomeUnknownError:
            return self._refused(ErrorCode.REQUEST_TIMED_OUT, "the command may or may not be carried out")
        finally:
            self._under_way -= 1
        response.active_controller_id = self._id_on_wire()
        return response

    async def _commit(self, command: Command, timeout_ms: int) -> CommandResponse:
        """Commits a stamped command, and proposes it again if its entry was outdated. Raises as `Raft.propose` does."""
        deadline_ms = self._clock.monotonic_ms() + timeout_ms
        while (response := await self._proposer.commit(command, timeout_ms)) is None:
            if self._raft.role is not RaftRole.LEADER or self._raft.term != command.controller_epoch:
                raise NotRaftLeaderError(self._raft.leader_id)
            timeout_ms = deadline_ms - self._clock.monotonic_ms()
            if timeout_ms <= 0:
                raise OutcomeUnknownError("no time is left to propose the command again")
            command.seed = secrets.randbits(64)  # it names the state after the decision, which may differ now
        return response

    def _audit(self, command: Command, records: Sequence[MetadataRecord], before: MetadataImage) -> None:
        """Writes the changes of a command to the audit log.

        Every controller logs each change, so that none is missed when the active one fails. Commands that are replayed
        after a restart are skipped, because they were logged before.
        """
        if command.time_ms >= self._started_ms or self.is_active:
            log_changes(command, records, before)

    async def _change_voters(self, command: Command, timeout_ms: int) -> CommandResponse:
        """Adds or removes a controller. The response comes once that is committed."""
        if getattr(command, str(command.WhichOneof("command"))).controller_id < 0:
            return self._refused(ErrorCode.INVALID_REQUEST, "the id of a controller is at least 0")
        change = _voter_change(command)
        # Audit the request now: the change creates no metadata record, and the client may not wait until it is done.
        fields = {"command": command.WhichOneof("command"), "controller_id": change.voter.node_id}
        log_change(command.principal, command.client_host, "controllers_requested", fields)
        try:
            await self._raft.change_voters(change, timeout_ms=timeout_ms)
        except NotRaftLeaderError:
            return self._refused(ErrorCode.NOT_CONTROLLER)
        except OutcomeUnknownError:
            return self._refused(ErrorCode.REQUEST_TIMED_OUT, "the controllers may or may not have changed")
        except VoterChangeError as error:
            return self._refused(error.error_code, str(error))
        return self._refused(ErrorCode.NONE)

    def _stamp(self, command: Command, epoch: ControllerEpoch) -> None:
        command.DiscardUnknownFields()  # they could make a command look like a decision in the journal
        command.time_ms = self._clock.wall_ms()
        command.controller_epoch = epoch
        command.seed = secrets.randbits(64)
        command.decision_version = self._machine.state.decision_version
        kind = command.WhichOneof("command")
        if kind == "update_features":
            command.decision_version = command.update_features.metadata_version
        elif kind == "create_topics":
            for topic in command.create_topics.topics:
                topic.topic_id = uuid.uuid4().bytes
        elif kind == "register_broker":
            register = command.register_broker
            register.previous_incarnation_alive = self._is_broker_alive(BrokerId(register.broker_id))
        elif kind == "elect_leaders":
            asked = command.elect_leaders
            asked.ClearField("best_logs")
            if asked.election_type == ELECTION_UNCLEAN:
                asked.best_logs.CopyFrom(self._best_logs(asked))
        elif kind == "alter_partition_reassignments":
            damaged = self._damaged_replicas()
            for entry in command.alter_partition_reassignments.partitions:
                entry.is_target_damaged = is_target_damaged(self._machine.image, entry, damaged)
        elif kind == "allocate_producer_ids":
            command.allocate_producer_ids.first_producer_id = first_producer_id(command.seed)
        elif kind == "alter_scram_credentials":
            command.alter_scram_credentials.proposed_secret = secrets.token_bytes(SECRET_BYTES)
        elif kind == "replace_secret":
            command.replace_secret.secret = secrets.token_bytes(SECRET_BYTES)

    async def _publish_file_settings(self) -> None:
        """Stores this controller's file settings in the metadata, and removes those of unregistered brokers."""
        own = ControllerFileCommand(settings=self._file_settings)
        while file_records(self.image, CONTROLLER_FILE_NAME, self._file_settings):
            response = await self.propose(Command(request_id=uuid.uuid4().bytes, controller_file=own))
            if response.error_code != ErrorCode.REQUEST_TIMED_OUT:
                return

    async def _become_active(self, term: int) -> None:
        command = Command(
            request_id=uuid.uuid4().bytes,
            controller_epoch=term,
            become_controller=BecomeControllerCommand(
                controller_id=self._node_id, controller_epoch=term, proposed_cluster_id=new_cluster_id()
            ),
        )
        if self._machine.image.controller_id is None:  # a new cluster begins with the newest version
            command.decision_version = METADATA_VERSION
            if users := [user.to_message() for user in self._first_users()]:
                command.become_controller.first_users.extend(users)
                command.become_controller.proposed_secret = secrets.token_bytes(SECRET_BYTES)
        # A restore brings back the users, but not the secret.
        elif self.image.scram_credentials and not self.image.secret:
            command.become_controller.proposed_secret = secrets.token_bytes(SECRET_BYTES)
        while self._raft.role is RaftRole.LEADER and self._raft.term == term:
            command.time_ms = self._clock.wall_ms()
            command.seed = secrets.randbits(64)
            try:
                response = await self._commit(command, PROPOSE_TIMEOUT_MS_MAX)
            except NotRaftLeaderError:
                return
            except OutcomeUnknownError:
                continue  # the request id is the same, so it is carried out only once
            if response.error_code != ErrorCode.NONE:
                logger.error("become_controller_refused epoch=%d error=%s", term, response.error_message)
                return
            if self._raft.role is RaftRole.LEADER and self._raft.term == term:
                self._epoch = ControllerEpoch(term)
                logger.info(
                    "controller_active controller=%d epoch=%d end_offset=%d",
                    self._node_id,
                    term,
                    self._machine.image.end_offset,
                )
                self._on_active()
                await self._publish_file_settings()
            return

    async def _commit_barrier(self) -> bool:
        try:
            await self._raft.propose(b"", timeout_ms=PROPOSE_TIMEOUT_MS_MAX)
        except NotRaftLeaderError, OutcomeUnknownError:
            return False
        return True

    def _resign(self) -> None:
        self._proposer.drop_in_flight()
        if self._becoming is not None and not self._becoming.done():
            self._becoming.cancel()
        if self._epoch is not None:
            logger.info("controller_resigned controller=%d epoch=%d", self._node_id, self._epoch)
            self._epoch = None
            self._on_resigned()

    def _refused(self, code: ErrorCode, message: str = "") -> CommandResponse:
        return CommandResponse(
            error_code=code,
            error_message=message or code.message,
            metadata_end_offset=self._machine.image.end_offset,
            active_controller_id=self._id_on_wire(),
        )

    def _id_on_wire(self) -> int:
        active_id = self.active_id
        return NONE_ID if active_id is None else active_id


def new_cluster_id() -> str:
    """Returns a cluster id as Kafka makes them: 16 random bytes in URL-safe base64, never beginning with a dash."""
    while True:
        text = base64.urlsafe_b64encode(secrets.token_bytes(16)).decode().rstrip("=")
        if not text.startswith("-"):
            return text


def _voter_change(command: Command) -> VoterChange:
    if command.HasField("add_controller"):
        added = command.add_controller
        voter = Voter(NodeId(added.controller_id), added.directory_id, added.host, added.port)
        return VoterChange(voter, any_directory=not added.directory_id, request_id=command.request_id)
    removed = command.remove_controller
    return VoterChange(
        Voter(NodeId(removed.controller_id), removed.directory_id),
        removes=True,
        any_directory=not removed.HasField("directory_id"),
        request_id=command.request_id,
    )


def _owned_id(command: Command) -> bytes:
    """Returns a request id that is a hash of the whole command, including its user.

    A repeated id gets the remembered response. Clients choose their own ids, so without this, one client could read the
    response to another's command, or keep that command from running.
    """
    contents = Command()
    contents.CopyFrom(command)
    contents.client_host = ""  # a client may repeat its request from another address
    return hashlib.sha256(contents.SerializeToString(deterministic=True)).digest()[: len(command.request_id)]
