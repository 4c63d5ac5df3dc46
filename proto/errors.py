"""The one table of errors: for each code its number and name in Kafka, the exception, the gRPC status and a message.
Pure.

An error that the protocol foresees is a value, `ErrorCode`. What is raised to a user of the SDK is a `KafkaError`:

    KafkaError
    +-- RetriableError         the same call may succeed later; nothing needs to change
    |   +-- NotLeaderOrFollowerError, RequestTimedOutError, ...
    +-- OffsetOutOfRangeError, ...
    +-- KafkaConfigurationError, IllegalStateError, ...: failures on the client's own side

Each code has one exception, named as in kafka-python. Its docstring is the message that clients receive.

The numbers are Kafka's (https://kafka.apache.org/protocol#protocol_error_codes).
"""

from datetime import timedelta
from enum import IntEnum
from typing import Any, ClassVar, Final, override

from .identifiers import TopicPartition


class ErrorCode(IntEnum):
    """Kafka's error numbers, as far as Klamm uses them."""

    NONE = 0
    UNKNOWN_SERVER_ERROR = -1
    OFFSET_OUT_OF_RANGE = 1
    CORRUPT_MESSAGE = 2
    UNKNOWN_TOPIC_OR_PARTITION = 3
    LEADER_NOT_AVAILABLE = 5
    NOT_LEADER_OR_FOLLOWER = 6
    REQUEST_TIMED_OUT = 7
    BROKER_NOT_AVAILABLE = 8
    REPLICA_NOT_AVAILABLE = 9
    MESSAGE_TOO_LARGE = 10
    STALE_CONTROLLER_EPOCH = 11
    OFFSET_METADATA_TOO_LARGE = 12
    NETWORK_EXCEPTION = 13
    COORDINATOR_LOAD_IN_PROGRESS = 14
    COORDINATOR_NOT_AVAILABLE = 15
    NOT_COORDINATOR = 16
    INVALID_TOPIC_EXCEPTION = 17
    RECORD_LIST_TOO_LARGE = 18
    NOT_ENOUGH_REPLICAS = 19
    NOT_ENOUGH_REPLICAS_AFTER_APPEND = 20
    INVALID_REQUIRED_ACKS = 21
    ILLEGAL_GENERATION = 22
    INCONSISTENT_GROUP_PROTOCOL = 23
    INVALID_GROUP_ID = 24
    UNKNOWN_MEMBER_ID = 25
    INVALID_SESSION_TIMEOUT = 26
    REBALANCE_IN_PROGRESS = 27
    INVALID_COMMIT_OFFSET_SIZE = 28
    TOPIC_AUTHORIZATION_FAILED = 29
    GROUP_AUTHORIZATION_FAILED = 30
    CLUSTER_AUTHORIZATION_FAILED = 31
    INVALID_TIMESTAMP = 32
    UNSUPPORTED_SASL_MECHANISM = 33
    ILLEGAL_SASL_STATE = 34
    UNSUPPORTED_VERSION = 35
    TOPIC_ALREADY_EXISTS = 36
    INVALID_PARTITIONS = 37
    INVALID_REPLICATION_FACTOR = 38
    INVALID_REPLICA_ASSIGNMENT = 39
    INVALID_CONFIG = 40
    NOT_CONTROLLER = 41
    INVALID_REQUEST = 42
    UNSUPPORTED_FOR_MESSAGE_FORMAT = 43
    POLICY_VIOLATION = 44
    OUT_OF_ORDER_SEQUENCE_NUMBER = 45
    DUPLICATE_SEQUENCE_NUMBER = 46
    INVALID_PRODUCER_EPOCH = 47
    INVALID_TXN_STATE = 48
    INVALID_PRODUCER_ID_MAPPING = 49
    INVALID_TRANSACTION_TIMEOUT = 50
    CONCURRENT_TRANSACTIONS = 51
    TRANSACTION_COORDINATOR_FENCED = 52
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53
    SECURITY_DISABLED = 54
    OPERATION_NOT_ATTEMPTED = 55
    KAFKA_STORAGE_ERROR = 56
    LOG_DIR_NOT_FOUND = 57
    SASL_AUTHENTICATION_FAILED = 58
    UNKNOWN_PRODUCER_ID = 59
    REASSIGNMENT_IN_PROGRESS = 60
    DELEGATION_TOKEN_AUTH_DISABLED = 61
    DELEGATION_TOKEN_REQUEST_NOT_ALLOWED = 64
    DELEGATION_TOKEN_AUTHORIZATION_FAILED = 65
    INVALID_PRINCIPAL_TYPE = 67
    NON_EMPTY_GROUP = 68
    GROUP_ID_NOT_FOUND = 69
    FETCH_SESSION_ID_NOT_FOUND = 70
    INVALID_FETCH_SESSION_EPOCH = 71
    LISTENER_NOT_FOUND = 72
    TOPIC_DELETION_DISABLED = 73
    FENCED_LEADER_EPOCH = 74
    UNKNOWN_LEADER_EPOCH = 75
    UNSUPPORTED_COMPRESSION_TYPE = 76
    STALE_BROKER_EPOCH = 77
    OFFSET_NOT_AVAILABLE = 78
    MEMBER_ID_REQUIRED = 79
    PREFERRED_LEADER_NOT_AVAILABLE = 80
    GROUP_MAX_SIZE_REACHED = 81
    FENCED_INSTANCE_ID = 82
    ELIGIBLE_LEADERS_NOT_AVAILABLE = 83
    ELECTION_NOT_NEEDED = 84
    NO_REASSIGNMENT_IN_PROGRESS = 85
    GROUP_SUBSCRIBED_TO_TOPIC = 86
    INVALID_RECORD = 87
    UNSTABLE_OFFSET_COMMIT = 88
    THROTTLING_QUOTA_EXCEEDED = 89
    PRODUCER_FENCED = 90
    RESOURCE_NOT_FOUND = 91
    DUPLICATE_RESOURCE = 92
    UNACCEPTABLE_CREDENTIAL = 93
    INVALID_UPDATE_VERSION = 95
    UNKNOWN_TOPIC_ID = 100
    DUPLICATE_BROKER_REGISTRATION = 101
    BROKER_ID_NOT_REGISTERED = 102
    INCONSISTENT_TOPIC_ID = 103
    INCONSISTENT_CLUSTER_ID = 104
    TRANSACTIONAL_ID_NOT_FOUND = 105
    FETCH_SESSION_TOPIC_ID_ERROR = 106
    INELIGIBLE_REPLICA = 107
    NEW_LEADER_ELECTED = 108
    FENCED_MEMBER_EPOCH = 110
    UNRELEASED_INSTANCE_ID = 111
    UNSUPPORTED_ASSIGNOR = 112
    STALE_MEMBER_EPOCH = 113
    MISMATCHED_ENDPOINT_TYPE = 114
    UNSUPPORTED_ENDPOINT_TYPE = 115
    UNKNOWN_CONTROLLER_ID = 116
    UNKNOWN_SUBSCRIPTION_ID = 117
    TELEMETRY_TOO_LARGE = 118
    TRANSACTION_ABORTABLE = 120
    INVALID_RECORD_STATE = 121
    SHARE_SESSION_NOT_FOUND = 122
    INVALID_SHARE_SESSION_EPOCH = 123
    FENCED_STATE_EPOCH = 124
    DUPLICATE_VOTER = 126
    VOTER_NOT_FOUND = 127
    INVALID_REGULAR_EXPRESSION = 128
    REBOOTSTRAP_REQUIRED = 129
    STREAMS_INVALID_TOPOLOGY = 130
    STREAMS_INVALID_TOPOLOGY_EPOCH = 131
    STREAMS_TOPOLOGY_FENCED = 132
    SHARE_SESSION_LIMIT_REACHED = 133
    CONTROLLER_ID_NOT_REGISTERED = 136

    @property
    def retriable(self) -> bool:
        """True if the same request may succeed later."""
        return self is not ErrorCode.NONE and ERROR_TABLE[self].retriable

    @property
    def message(self) -> str:
        """One clause that says what is wrong; "" for NONE."""
        return "" if self is ErrorCode.NONE else ERROR_TABLE[self].message

    @classmethod
    def of(cls, number: int) -> ErrorCode:
        """Returns the code with this number; UNKNOWN_SERVER_ERROR for a number that this version does not know."""
        return _BY_NUMBER.get(number, cls.UNKNOWN_SERVER_ERROR)


_BY_NUMBER: Final = {code.value: code for code in ErrorCode}


class KafkaError(Exception):
    """Anything that went wrong with a request."""

    error_code: ClassVar[ErrorCode] = ErrorCode.UNKNOWN_SERVER_ERROR  # what it is called on the wire
    retriable: ClassVar[bool] = False
    grpc_status: ClassVar[str] = "FAILED_PRECONDITION"  # the name of a member of grpc.StatusCode
    message: ClassVar[str] = ""

    @override
    def __init_subclass__(cls, *, code: ErrorCode | None = None, status: str | None = None) -> None:
        """Registers the class as the exception for `code`, if that is given.

        Its docstring is the message, which controllers store in what they decide: leave it as it is for the codes that
        they return.
        """
        if code is None:
            return
        cls.error_code = code
        cls.grpc_status = status or cls.grpc_status
        text = " ".join((cls.__doc__ or code.name.lower()).split())  # python -OO removes docstrings
        cls.message = text[0].lower() + text[1:].removesuffix(".")
        ERROR_TABLE[code] = cls

    @override
    def __str__(self) -> str:
        return ", ".join(str(argument) for argument in self.args) or self.error_code.message


ERROR_CODE_KEY: Final = "klamm-error-code"
"""The trailing metadata of a gRPC call that failed has the number of the error under this key."""
ERROR_TABLE: Final[dict[ErrorCode, type[KafkaError]]] = {}
"""The exception for each code; every class below with a `code` adds itself."""


class RetriableError(KafkaError):
    """The same call may succeed later.

    The handler of a service can raise it too, to have its record tried again without using up an attempt.
    """

    retriable = True
    grpc_status = "UNAVAILABLE"
    retry_after: float | timedelta | str | None = None

    def __init__(self, *args: object, retry_after: float | timedelta | str | None = None) -> None:
        """Creates the error.

        :param args: the message
        :param retry_after: the shortest pause before a service tries the record again: seconds, a timedelta, or the
            text of an HTTP header `Retry-After`. Text that is neither a number nor a date is ignored.
        """
        super().__init__(*args)
        if retry_after is not None:
            self.retry_after = retry_after


class KafkaTimeoutError(RetriableError):
    """The client gave up waiting. A write may or may not have taken effect."""

    error_code = ErrorCode.REQUEST_TIMED_OUT


class NodeNotReadyError(RetriableError):
    """No broker could be reached."""

    error_code = ErrorCode.BROKER_NOT_AVAILABLE


class KafkaConfigurationError(KafkaError, ValueError):
    """An argument of a client or a setting in a configuration file is not valid."""

    error_code = ErrorCode.INVALID_CONFIG


class IllegalArgumentError(KafkaError, ValueError):
    """An argument of a method has a value that is not allowed."""

    error_code = ErrorCode.INVALID_REQUEST


class ArgumentTypeError(KafkaError, TypeError):
    """An argument of a method has the wrong type."""

    error_code = ErrorCode.INVALID_REQUEST


class IllegalStateError(KafkaError):
    """The object is in the wrong state for this call, for example because it is closed."""

    error_code = ErrorCode.INVALID_REQUEST


class ConsumerStoppedError(IllegalStateError):
    """The consumer was stopped or closed."""


class CommitFailedError(KafkaError):
    """Offsets were not committed, because the consumer is not a member of the current generation of its group.

    Other members may own its partitions now, and records since the last commit may be read again. `poll` joins again.
    """

    error_code = ErrorCode.ILLEGAL_GENERATION


class NoOffsetForPartitionError(KafkaError):
    """The group has no committed offset for the partition, and auto_offset_reset is "none"."""

    error_code = ErrorCode.OFFSET_OUT_OF_RANGE


class BadRecordError(KafkaError):
    """A key or value cannot be deserialized. The error has the raw `record`, its `topic`, `partition` and `offset`.

    A consumer stays at this record until you seek past it. `__cause__` is the error of the deserializer.

    The handler of a service can raise it too, to make a dead letter of a record that can never succeed.
    """

    error_code = ErrorCode.INVALID_RECORD

    def __init__(self, message: str, record: Any) -> None:
        super().__init__(message)
        self.record = record
        """The `ConsumerRecord`, with its key and value as bytes."""
        self.topic: str = record.topic
        self.partition: int = record.partition
        self.offset: int = record.offset

    @override
    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (str(self), self.record), self.__dict__


class SchemaRegistryError(KafkaError):
    """The schema registry has refused a request, for example because of the login or an incompatible schema."""

    error_code = ErrorCode.INVALID_REQUEST


class SchemaRegistryUnavailableError(RetriableError):
    """The schema registry does not answer. A consumer stays at its record, and the next read tries again."""

    error_code = ErrorCode.NETWORK_EXCEPTION


class WakeupError(KafkaError):
    """Another thread ended poll() by calling wakeup()."""

    error_code = ErrorCode.INVALID_REQUEST


# --- one exception for each code ----------------------------------------------------------------------------------


class UnknownServerError(KafkaError, code=ErrorCode.UNKNOWN_SERVER_ERROR, status="UNKNOWN"):
    """The server failed in a way it did not foresee; its log says more."""


class OffsetOutOfRangeError(KafkaError, code=ErrorCode.OFFSET_OUT_OF_RANGE, status="OUT_OF_RANGE"):
    """The offset is below the log start or past the log end."""


class CorruptRecordError(RetriableError, code=ErrorCode.CORRUPT_MESSAGE, status="DATA_LOSS"):
    """A record batch failed its checks (CRC, length, format or count)."""

    topic_partition: TopicPartition | None = None
    """Set by a consumer if no replica has an intact copy of this partition's next records."""


class UnknownTopicOrPartitionError(RetriableError, code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, status="NOT_FOUND"):
    """This broker knows no such topic or partition."""


class LeaderNotAvailableError(RetriableError, code=ErrorCode.LEADER_NOT_AVAILABLE):
    """The partition has no leader at the moment."""


class NotLeaderOrFollowerError(RetriableError, code=ErrorCode.NOT_LEADER_OR_FOLLOWER):
    """This broker does not lead the partition."""


class RequestTimedOutError(RetriableError, code=ErrorCode.REQUEST_TIMED_OUT, status="DEADLINE_EXCEEDED"):
    """The request ran out of time; whether it took effect is not known."""


class BrokerNotAvailableError(KafkaError, code=ErrorCode.BROKER_NOT_AVAILABLE, status="UNAVAILABLE"):
    """The broker is not available."""


class ReplicaNotAvailableError(RetriableError, code=ErrorCode.REPLICA_NOT_AVAILABLE):
    """The replica is not available on this broker."""


class MessageSizeTooLargeError(KafkaError, code=ErrorCode.MESSAGE_TOO_LARGE, status="RESOURCE_EXHAUSTED"):
    """The record batch is larger than max.message.bytes allows."""


class StaleControllerEpochError(KafkaError, code=ErrorCode.STALE_CONTROLLER_EPOCH):
    """The controller epoch is older than the current one."""


class OffsetMetadataTooLargeError(KafkaError, code=ErrorCode.OFFSET_METADATA_TOO_LARGE, status="INVALID_ARGUMENT"):
    """The metadata of the committed offset is larger than offset.metadata.max.bytes allows."""


class NetworkError(RetriableError, code=ErrorCode.NETWORK_EXCEPTION):
    """The connection to the server broke before it responded."""


class CoordinatorLoadInProgressError(RetriableError, code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS):
    """The coordinator is loading its state."""


class CoordinatorNotAvailableError(RetriableError, code=ErrorCode.COORDINATOR_NOT_AVAILABLE):
    """The group or transaction has no coordinator at the moment."""


class NotCoordinatorError(RetriableError, code=ErrorCode.NOT_COORDINATOR):
    """This broker is not the coordinator of the group."""


class InvalidTopicError(KafkaError, code=ErrorCode.INVALID_TOPIC_EXCEPTION, status="INVALID_ARGUMENT"):
    """The topic name is not legal."""


class RecordListTooLargeError(KafkaError, code=ErrorCode.RECORD_LIST_TOO_LARGE, status="RESOURCE_EXHAUSTED"):
    """The record batch is larger than a segment may be."""


class NotEnoughReplicasError(RetriableError, code=ErrorCode.NOT_ENOUGH_REPLICAS):
    """Fewer replicas are in sync than min.insync.replicas requires; nothing was written."""


class NotEnoughReplicasAfterAppendError(RetriableError, code=ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND):
    """Fewer replicas than min.insync.replicas were in sync after the write; it may or may not be lost."""


class InvalidRequiredAcksError(KafkaError, code=ErrorCode.INVALID_REQUIRED_ACKS, status="INVALID_ARGUMENT"):
    """Acks must be -1 (all), 0 or 1."""


class IllegalGenerationError(KafkaError, code=ErrorCode.ILLEGAL_GENERATION):
    """The group has rebalanced since this generation."""


class InconsistentGroupProtocolError(KafkaError, code=ErrorCode.INCONSISTENT_GROUP_PROTOCOL):
    """The group and this member have no common protocol or assignor; it may be a share or streams group."""


class InvalidGroupIdError(KafkaError, code=ErrorCode.INVALID_GROUP_ID, status="INVALID_ARGUMENT"):
    """The group id is not valid."""


class UnknownMemberIdError(KafkaError, code=ErrorCode.UNKNOWN_MEMBER_ID):
    """The coordinator does not know this member id."""


class InvalidSessionTimeoutError(KafkaError, code=ErrorCode.INVALID_SESSION_TIMEOUT, status="INVALID_ARGUMENT"):
    """The session timeout is outside the range that the broker allows."""


class RebalanceInProgressError(KafkaError, code=ErrorCode.REBALANCE_IN_PROGRESS):
    """The group is rebalancing."""


class InvalidCommitOffsetSizeError(KafkaError, code=ErrorCode.INVALID_COMMIT_OFFSET_SIZE, status="RESOURCE_EXHAUSTED"):
    """There are too many offsets for one commit."""


class TopicAuthorizationFailedError(KafkaError, code=ErrorCode.TOPIC_AUTHORIZATION_FAILED, status="PERMISSION_DENIED"):
    """Not allowed to use this topic."""


class GroupAuthorizationFailedError(KafkaError, code=ErrorCode.GROUP_AUTHORIZATION_FAILED, status="PERMISSION_DENIED"):
    """Not allowed to use this group."""


class ClusterAuthorizationFailedError(
    KafkaError, code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED, status="PERMISSION_DENIED"
):
    """Not allowed to use the cluster this way."""


class InvalidTimestampError(KafkaError, code=ErrorCode.INVALID_TIMESTAMP, status="INVALID_ARGUMENT"):
    """The timestamp of a record is outside the range that the topic allows."""


class UnsupportedSaslMechanismError(KafkaError, code=ErrorCode.UNSUPPORTED_SASL_MECHANISM, status="UNAUTHENTICATED"):
    """The broker does not accept logins by this SASL mechanism."""


class IllegalSaslStateError(KafkaError, code=ErrorCode.ILLEGAL_SASL_STATE, status="FAILED_PRECONDITION"):
    """This listener has no SASL; set security.protocol=PLAINTEXT in the client."""


class UnsupportedVersionError(KafkaError, code=ErrorCode.UNSUPPORTED_VERSION, status="UNIMPLEMENTED"):
    """The version of the request is not supported."""


class TopicAlreadyExistsError(KafkaError, code=ErrorCode.TOPIC_ALREADY_EXISTS, status="ALREADY_EXISTS"):
    """A topic of this name exists."""


class InvalidPartitionsError(KafkaError, code=ErrorCode.INVALID_PARTITIONS, status="INVALID_ARGUMENT"):
    """The number of partitions is not valid."""


class InvalidReplicationFactorError(KafkaError, code=ErrorCode.INVALID_REPLICATION_FACTOR, status="INVALID_ARGUMENT"):
    """The replication factor is below 1 or above the number of brokers."""


class InvalidReplicationAssignmentError(
    KafkaError, code=ErrorCode.INVALID_REPLICA_ASSIGNMENT, status="INVALID_ARGUMENT"
):
    """The replica assignment is not valid."""


class InvalidConfigurationError(KafkaError, code=ErrorCode.INVALID_CONFIG, status="INVALID_ARGUMENT"):
    """A configuration key or value is not valid."""


class NotControllerError(RetriableError, code=ErrorCode.NOT_CONTROLLER):
    """This is not the active controller."""


class InvalidRequestError(KafkaError, code=ErrorCode.INVALID_REQUEST, status="INVALID_ARGUMENT"):
    """The request makes no sense."""


class UnsupportedForMessageFormatError(
    KafkaError, code=ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT, status="UNIMPLEMENTED"
):
    """Only record batches with format v2 are supported."""


class PolicyViolationError(KafkaError, code=ErrorCode.POLICY_VIOLATION):
    """A limit of this cluster forbids it."""


class OutOfOrderSequenceNumberError(KafkaError, code=ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER):
    """The sequence numbers of the producer have a gap."""


class DuplicateSequenceNumberError(KafkaError, code=ErrorCode.DUPLICATE_SEQUENCE_NUMBER, status="ALREADY_EXISTS"):
    """The records were already written."""


class InvalidProducerEpochError(KafkaError, code=ErrorCode.INVALID_PRODUCER_EPOCH):
    """A newer producer with this id has taken over."""


class InvalidTxnStateError(KafkaError, code=ErrorCode.INVALID_TXN_STATE, status="FAILED_PRECONDITION"):
    """The transaction is not in a state that allows this."""


class InvalidProducerIdMappingError(KafkaError, code=ErrorCode.INVALID_PRODUCER_ID_MAPPING):
    """The transactional id has another producer id now, or has expired."""


class InvalidTransactionTimeoutError(KafkaError, code=ErrorCode.INVALID_TRANSACTION_TIMEOUT, status="INVALID_ARGUMENT"):
    """The transaction timeout must be positive, and at most transaction.max.timeout.ms of the brokers."""


class ConcurrentTransactionsError(RetriableError, code=ErrorCode.CONCURRENT_TRANSACTIONS):
    """The previous transaction of this producer is still being completed."""


class TransactionCoordinatorFencedError(KafkaError, code=ErrorCode.TRANSACTION_COORDINATOR_FENCED):
    """A newer coordinator has taken over the transaction."""


class TransactionalIdAuthorizationFailedError(
    KafkaError, code=ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, status="PERMISSION_DENIED"
):
    """Not allowed to use this transactional id."""


class SecurityDisabledError(KafkaError, code=ErrorCode.SECURITY_DISABLED):
    """The node checks no ACLs, even if some are stored: no authorizer is configured (authorizer.class.name)."""


class OperationNotAttemptedError(KafkaError, code=ErrorCode.OPERATION_NOT_ATTEMPTED):
    """Nothing was done, because another part of the request failed."""


class KafkaStorageError(RetriableError, code=ErrorCode.KAFKA_STORAGE_ERROR):
    """The disk of the broker has failed; another replica will become leader."""


class LogDirNotFoundError(KafkaError, code=ErrorCode.LOG_DIR_NOT_FOUND, status="NOT_FOUND"):
    """The log directory does not exist."""


class SaslAuthenticationFailedError(KafkaError, code=ErrorCode.SASL_AUTHENTICATION_FAILED, status="UNAUTHENTICATED"):
    """The login failed: the user does not exist, or the password or token is not valid."""


class UnknownProducerIdError(KafkaError, code=ErrorCode.UNKNOWN_PRODUCER_ID):
    """The broker does not know this producer id."""


class ReassignmentInProgressError(KafkaError, code=ErrorCode.REASSIGNMENT_IN_PROGRESS):
    """A reassignment of the partition is under way."""


class DelegationTokenAuthDisabledError(KafkaError, code=ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED):
    """Delegation tokens are switched off."""


class DelegationTokenRequestNotAllowedError(KafkaError, code=ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED):
    """Only a client that has logged in may ask for delegation tokens."""


class DelegationTokenAuthorizationFailedError(
    KafkaError, code=ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED, status="PERMISSION_DENIED"
):
    """The client may not create delegation tokens for this user."""


class InvalidPrincipalTypeError(KafkaError, code=ErrorCode.INVALID_PRINCIPAL_TYPE, status="INVALID_ARGUMENT"):
    """The type of the principal is not supported."""


class NonEmptyGroupError(KafkaError, code=ErrorCode.NON_EMPTY_GROUP):
    """The group still has members."""


class GroupIdNotFoundError(KafkaError, code=ErrorCode.GROUP_ID_NOT_FOUND, status="NOT_FOUND"):
    """The group does not exist."""


class FetchSessionIdNotFoundError(RetriableError, code=ErrorCode.FETCH_SESSION_ID_NOT_FOUND, status="NOT_FOUND"):
    """The fetch session does not exist."""


class InvalidFetchSessionEpochError(
    RetriableError, code=ErrorCode.INVALID_FETCH_SESSION_EPOCH, status="FAILED_PRECONDITION"
):
    """The epoch of the fetch session is not the next one."""


class ListenerNotFoundError(RetriableError, code=ErrorCode.LISTENER_NOT_FOUND, status="NOT_FOUND"):
    """The leader has no listener with this name."""


class TopicDeletionDisabledError(KafkaError, code=ErrorCode.TOPIC_DELETION_DISABLED, status="FAILED_PRECONDITION"):
    """Topics cannot be deleted: a node has delete.topic.enable=false."""


class FencedLeaderEpochError(RetriableError, code=ErrorCode.FENCED_LEADER_EPOCH, status="FAILED_PRECONDITION"):
    """The leader epoch in the request is older than the current one."""


class UnknownLeaderEpochError(RetriableError, code=ErrorCode.UNKNOWN_LEADER_EPOCH):
    """The leader epoch in the request is newer than the one that this broker knows."""


class UnsupportedCompressionTypeError(KafkaError, code=ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, status="UNIMPLEMENTED"):
    """The compression codec is not supported."""


class StaleBrokerEpochError(KafkaError, code=ErrorCode.STALE_BROKER_EPOCH):
    """The broker epoch is not the current one: a newer process runs under this id."""


class OffsetNotAvailableError(RetriableError, code=ErrorCode.OFFSET_NOT_AVAILABLE):
    """The new leader does not know its high watermark yet; it needs min.insync.replicas replicas in sync for that."""


class MemberIdRequiredError(KafkaError, code=ErrorCode.MEMBER_ID_REQUIRED):
    """Join again with the member id that was given."""


class PreferredLeaderNotAvailableError(RetriableError, code=ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE):
    """The preferred leader is not in sync or not alive."""


class GroupMaxSizeReachedError(KafkaError, code=ErrorCode.GROUP_MAX_SIZE_REACHED, status="RESOURCE_EXHAUSTED"):
    """This user's share of the group coordinator is used up, or the group is full. Close unused consumers and delete
    unused groups, or raise the brokers' group.coordinator.max.groups, group.coordinator.max.bytes or group.max.size.
    """


class FencedInstanceIdError(KafkaError, code=ErrorCode.FENCED_INSTANCE_ID):
    """Another member has taken over this group.instance.id."""


class EligibleLeadersNotAvailableError(RetriableError, code=ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE):
    """No replica is fit to lead."""


class ElectionNotNeededError(KafkaError, code=ErrorCode.ELECTION_NOT_NEEDED):
    """The partition has the leader it should have."""


class NoReassignmentInProgressError(KafkaError, code=ErrorCode.NO_REASSIGNMENT_IN_PROGRESS):
    """There is no reassignment to cancel."""


class GroupSubscribedToTopicError(KafkaError, code=ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC):
    """The group is subscribed to the topic."""


class InvalidRecordError(KafkaError, code=ErrorCode.INVALID_RECORD, status="INVALID_ARGUMENT"):
    """A record is not valid for this topic."""


class UnstableOffsetCommitError(RetriableError, code=ErrorCode.UNSTABLE_OFFSET_COMMIT):
    """An offset commit is not complete yet."""


class ThrottlingQuotaExceededError(
    RetriableError, code=ErrorCode.THROTTLING_QUOTA_EXCEEDED, status="RESOURCE_EXHAUSTED"
):
    """A quota was exceeded."""


class ProducerFencedError(KafkaError, code=ErrorCode.PRODUCER_FENCED):
    """A newer producer with this transactional id took over."""


class ResourceNotFoundError(KafkaError, code=ErrorCode.RESOURCE_NOT_FOUND, status="NOT_FOUND"):
    """There is nothing of this name."""


class DuplicateResourceError(KafkaError, code=ErrorCode.DUPLICATE_RESOURCE, status="INVALID_ARGUMENT"):
    """The request contains the same resource twice."""


class UnacceptableCredentialError(KafkaError, code=ErrorCode.UNACCEPTABLE_CREDENTIAL, status="INVALID_ARGUMENT"):
    """The credential of a user is not valid."""


class InvalidUpdateVersionError(KafkaError, code=ErrorCode.INVALID_UPDATE_VERSION):
    """The partition has changed since the request was made."""


class UnknownTopicIdError(RetriableError, code=ErrorCode.UNKNOWN_TOPIC_ID, status="NOT_FOUND"):
    """This broker knows no topic with this id."""


class DuplicateBrokerRegistrationError(
    KafkaError, code=ErrorCode.DUPLICATE_BROKER_REGISTRATION, status="ALREADY_EXISTS"
):
    """A live broker holds this id."""


class BrokerIdNotRegisteredError(KafkaError, code=ErrorCode.BROKER_ID_NOT_REGISTERED, status="NOT_FOUND"):
    """No broker of this id is registered."""


class InconsistentTopicIdError(RetriableError, code=ErrorCode.INCONSISTENT_TOPIC_ID, status="FAILED_PRECONDITION"):
    """The topic id is not the one the broker has for this name."""


class InconsistentClusterIdError(KafkaError, code=ErrorCode.INCONSISTENT_CLUSTER_ID):
    """The node belongs to another cluster."""


class TransactionalIdNotFoundError(KafkaError, code=ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, status="NOT_FOUND"):
    """No transaction has this transactional id."""


class FetchSessionTopicIdError(
    RetriableError, code=ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR, status="FAILED_PRECONDITION"
):
    """The fetch session was begun with topic names and goes on with ids, or the other way round."""


class IneligibleReplicaError(KafkaError, code=ErrorCode.INELIGIBLE_REPLICA):
    """A new member of the ISR is fenced, leaving, or of an older epoch."""


class NewLeaderElectedError(KafkaError, code=ErrorCode.NEW_LEADER_ELECTED):
    """The change ended the leadership of the broker that asked for it."""


class FencedMemberEpochError(KafkaError, code=ErrorCode.FENCED_MEMBER_EPOCH):
    """The member epoch is not the current one; join again."""


class UnreleasedInstanceIdError(KafkaError, code=ErrorCode.UNRELEASED_INSTANCE_ID):
    """Another member still has this group.instance.id."""


class UnsupportedAssignorError(KafkaError, code=ErrorCode.UNSUPPORTED_ASSIGNOR, status="INVALID_ARGUMENT"):
    """The group coordinator does not support this assignor."""


class StaleMemberEpochError(KafkaError, code=ErrorCode.STALE_MEMBER_EPOCH):
    """The member epoch is older than the current one."""


class MismatchedEndpointTypeError(KafkaError, code=ErrorCode.MISMATCHED_ENDPOINT_TYPE, status="INVALID_ARGUMENT"):
    """The request was sent to a broker and asks for controllers."""


class UnsupportedEndpointTypeError(KafkaError, code=ErrorCode.UNSUPPORTED_ENDPOINT_TYPE, status="INVALID_ARGUMENT"):
    """There is no endpoint of this type."""


class UnknownControllerIdError(KafkaError, code=ErrorCode.UNKNOWN_CONTROLLER_ID, status="NOT_FOUND"):
    """No controller of this id."""


class UnknownSubscriptionIdError(KafkaError, code=ErrorCode.UNKNOWN_SUBSCRIPTION_ID, status="NOT_FOUND"):
    """The telemetry subscription is not the current one."""


class TelemetryTooLargeError(KafkaError, code=ErrorCode.TELEMETRY_TOO_LARGE, status="RESOURCE_EXHAUSTED"):
    """The telemetry data is too large."""


class TransactionAbortableError(KafkaError, code=ErrorCode.TRANSACTION_ABORTABLE, status="ABORTED"):
    """This transaction cannot be committed any more; abort it and begin the next one."""


class TransactionAbortedError(TransactionAbortableError):
    """The transaction was aborted, so none of its records count. Send them again in the next one."""


class InvalidRecordStateError(KafkaError, code=ErrorCode.INVALID_RECORD_STATE):
    """This member does not hold the record any more; its lock may have ended."""


class ShareSessionNotFoundError(RetriableError, code=ErrorCode.SHARE_SESSION_NOT_FOUND, status="NOT_FOUND"):
    """The broker has no share session of this member; open a new one."""


class InvalidShareSessionEpochError(RetriableError, code=ErrorCode.INVALID_SHARE_SESSION_EPOCH):
    """The request does not have the next epoch of the share session."""


class FencedStateEpochError(KafkaError, code=ErrorCode.FENCED_STATE_EPOCH, status="ABORTED"):
    """The state of the share group in this partition was loaded again, reset or deleted since."""


class ShareSessionLimitReachedError(
    RetriableError, code=ErrorCode.SHARE_SESSION_LIMIT_REACHED, status="RESOURCE_EXHAUSTED"
):
    """The broker has as many share sessions as group.share.max.share.sessions allows."""


class StreamsInvalidTopologyError(KafkaError, code=ErrorCode.STREAMS_INVALID_TOPOLOGY, status="INVALID_ARGUMENT"):
    """The topology is not valid."""


class StreamsInvalidTopologyEpochError(
    KafkaError, code=ErrorCode.STREAMS_INVALID_TOPOLOGY_EPOCH, status="INVALID_ARGUMENT"
):
    """The epoch of the topology is not valid."""


class StreamsTopologyFencedError(KafkaError, code=ErrorCode.STREAMS_TOPOLOGY_FENCED):
    """The group has a newer topology."""


class DuplicateVoterError(KafkaError, code=ErrorCode.DUPLICATE_VOTER, status="ALREADY_EXISTS"):
    """The controller already has a vote."""


class VoterNotFoundError(KafkaError, code=ErrorCode.VOTER_NOT_FOUND, status="NOT_FOUND"):
    """No controller with this id and directory id has a vote."""


class InvalidRegularExpressionError(KafkaError, code=ErrorCode.INVALID_REGULAR_EXPRESSION, status="INVALID_ARGUMENT"):
    """The regular expression is not valid."""


class RebootstrapRequiredError(KafkaError, code=ErrorCode.REBOOTSTRAP_REQUIRED):
    """The client has reached another broker than it meant, and must ask its bootstrap servers again."""


class ControllerIdNotRegisteredError(KafkaError, code=ErrorCode.CONTROLLER_ID_NOT_REGISTERED, status="NOT_FOUND"):
    """No controller of this id is known."""


def error_for(code: ErrorCode | int, message: str = "") -> KafkaError:
    """Returns the exception for a code that came in a response; `message` says more than the table does."""
    kind = ERROR_TABLE[ErrorCode.of(code)]
    return kind(message) if message else kind()
