"""Every error that the SDK raises. Each is a `KafkaError`, and also has its names from kafka-python and aiokafka.

Example:

    from klamm.client import Admin, NewTopic
    from klamm.client.errors import TopicAlreadyExistsError

    with Admin() as admin:
        try:
            admin.create_topics([NewTopic("orders")])
        except TopicAlreadyExistsError as error:
            print(error)
"""

from ..proto import errors as _errors

# Brokers use the same classes, so they are defined in `proto`. The star import also picks up new ones.
from ..proto.errors import *  # noqa: F403

# What aiokafka and kafka-python call the same failures.
AuthenticationFailedError = _errors.SaslAuthenticationFailedError
AuthenticationMethodNotSupported = _errors.UnsupportedSaslMechanismError
ConcurrentTransactions = _errors.ConcurrentTransactionsError
CorruptRecordException = _errors.CorruptRecordError
DelegationTokenAuthDisabled = _errors.DelegationTokenAuthDisabledError
DelegationTokenAuthorizationFailed = _errors.DelegationTokenAuthorizationFailedError
DelegationTokenRequestNotAllowed = _errors.DelegationTokenRequestNotAllowedError
DuplicateSequenceNumber = _errors.DuplicateSequenceNumberError
FetchSessionIdNotFound = _errors.FetchSessionIdNotFoundError
GroupCoordinatorNotAvailableError = _errors.CoordinatorNotAvailableError
GroupIdNotFound = _errors.GroupIdNotFoundError
GroupLoadInProgressError = _errors.CoordinatorLoadInProgressError
IllegalOperation = _errors.IllegalStateError
IncompatibleBrokerVersion = _errors.UnsupportedVersionError
InvalidFetchSessionEpoch = _errors.InvalidFetchSessionEpochError
InvalidMessageError = _errors.CorruptRecordError
InvalidPrincipalType = _errors.InvalidPrincipalTypeError
InvalidProducerEpoch = _errors.InvalidProducerEpochError
InvalidProducerIdMapping = _errors.InvalidProducerIdMappingError
InvalidTransactionTimeout = _errors.InvalidTransactionTimeoutError
InvalidTxnState = _errors.InvalidTxnStateError
KafkaConnectionError = _errors.NodeNotReadyError
KafkaUnavailableError = _errors.NodeNotReadyError
ListenerNotFound = _errors.ListenerNotFoundError
LogDirNotFound = _errors.LogDirNotFoundError
MemberIdRequired = _errors.MemberIdRequiredError
NetworkExceptionError = _errors.NetworkError
NoBrokersAvailable = _errors.NodeNotReadyError
NonEmptyGroup = _errors.NonEmptyGroupError
NotCoordinatorForGroupError = _errors.NotCoordinatorError
NotLeaderForPartitionError = _errors.NotLeaderOrFollowerError
OperationNotAttempted = _errors.OperationNotAttemptedError
OutOfOrderSequenceNumber = _errors.OutOfOrderSequenceNumberError
ProducerClosed = _errors.IllegalStateError
ProducerFenced = _errors.ProducerFencedError
ReassignmentInProgress = _errors.ReassignmentInProgressError
RecordTooLargeError = _errors.MessageSizeTooLargeError
SaslAuthenticationFailed = _errors.SaslAuthenticationFailedError
SecurityDisabled = _errors.SecurityDisabledError
StaleLeaderEpochCodeError = _errors.NetworkError
TransactionCoordinatorFenced = _errors.TransactionCoordinatorFencedError
TransactionalIdAuthorizationFailed = _errors.TransactionalIdAuthorizationFailedError
UnknownError = _errors.UnknownServerError
UnknownProducerId = _errors.UnknownProducerIdError
UnsupportedCodecError = _errors.UnsupportedCompressionTypeError
