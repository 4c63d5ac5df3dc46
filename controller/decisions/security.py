"""Changes ACLs (KIP-11), SCRAM users (KIP-554) and quotas (KIP-546).

Each entry of a command is decided separately, as in Apache Kafka: one that is refused does not affect the others.
"""

import math
from collections import Counter
from collections.abc import Iterable
from typing import Final

from ...cluster.image import MetadataImage
from ...cluster.records import (
    access_control_record,
    client_quota_record,
    cluster_record,
    scram_credential_record,
    scram_credential_removed_record,
)
from ...cluster.security.acls import (
    CLUSTER_NAME,
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from ...cluster.security.quotas import (
    CLIENT_ID,
    CLIENT_QUOTAS,
    CONNECTION_CREATION_RATE,
    INTEGER_QUOTAS,
    IP,
    USER,
    QuotaEntity,
    entity_of,
    entity_parts,
)
from ...cluster.security.scram_credential import (
    ITERATIONS_MAX,
    ITERATIONS_MIN,
    SALT_BYTES_MAX,
    ScramCredential,
    ScramMechanism,
)
from ...proto import command_pb2, security_pb2
from ...proto.access_control import means_network, network_of
from ...proto.command_pb2 import CommandResponse
from ...proto.errors import ErrorCode
from ...proto.metadata_pb2 import MetadataRecord
from .limits import ENTRIES_PER_COMMAND_MAX, NAME_LENGTH_MAX, RECORDS_PER_COMMAND_MAX
from .result import ControllerResult, ItemError, refused

ACLS_MAX: Final = 100_000
USERS_MAX: Final = 100_000
QUOTAS_MAX: Final = 100_000
SECRET_BYTES: Final = 32
_TYPES_OF_ENTITIES: Final = frozenset({USER, CLIENT_ID, IP})


def decide_create_acls(image: MetadataImage, command: command_pb2.CreateAclsCommand) -> ControllerResult:
    """Adds entries. One that exists already stays as it is, without an error."""
    refusal = _refusal(len(command.entries))
    if refusal is not None:
        return refusal
    known = set(image.access_rules.entries)
    records: list[MetadataRecord] = []
    outcomes: list[ItemError | None] = []
    for message in command.entries:
        entry = _new_entry(message)
        if isinstance(entry, ItemError):
            outcomes.append(entry)
        elif entry not in known and len(known) >= ACLS_MAX:
            outcomes.append(ItemError(ErrorCode.POLICY_VIOLATION, f"a cluster has at most {ACLS_MAX} ACLs"))
        else:
            outcomes.append(None)
            if entry not in known:
                known.add(entry)
                records.append(access_control_record(entry))
    result = command_pb2.CreateAclsResult(entries=map(_outcome, outcomes))
    return ControllerResult(tuple(records), CommandResponse(create_acls=result))


def _new_entry(message: security_pb2.AccessControlEntry) -> AccessControlEntry | ItemError:
    try:
        entry = AccessControlEntry.from_message(message)
    except ValueError as error:
        return ItemError(ErrorCode.INVALID_REQUEST, str(error))
    problem = _problem(entry)
    if problem is None and means_network(entry.host) and network_of(entry.host) is None:
        problem = f"host {entry.host!r} is no valid network; it must have the form 10.0.0.0/8 or 2001:db8::/32"
    return entry if problem is None else ItemError(ErrorCode.INVALID_REQUEST, problem)


def _problem(entry: AccessControlEntry) -> str | None:
    """Describes what is wrong with a new entry, if anything."""
    if entry.resource_type is ResourceType.ANY:
        return "an ACL needs the type of its resource"
    if entry.pattern_type not in (PatternType.LITERAL, PatternType.PREFIXED):
        return "the pattern type of an ACL is LITERAL or PREFIXED"
    if entry.operation is Operation.ANY:
        return "an ACL needs an operation; ALL stands for each of them"
    if entry.permission is Permission.ANY:
        return "an ACL allows or denies"
    if not entry.name:
        return "an ACL needs the name of its resource; * stands for each name"
    if entry.resource_type is ResourceType.CLUSTER and entry.name != CLUSTER_NAME:
        return f"the only resource of type CLUSTER is {CLUSTER_NAME}"
    kind, colon, name = entry.principal.partition(":")
    if not (kind and colon and name):
        return f"principal {entry.principal!r} must have the form User:<name>"
    if not entry.host:
        return "an ACL needs a host; * stands for each of them"
    if max(len(entry.name), len(entry.principal), len(entry.host)) > NAME_LENGTH_MAX:
        return f"names, principals and hosts have at most {NAME_LENGTH_MAX} characters"
    return None


def decide_delete_acls(image: MetadataImage, command: command_pb2.DeleteAclsCommand) -> ControllerResult:
    """Removes the entries that match the filters. An entry that matches two is in both results, as in Apache Kafka."""
    refusal = _refusal(len(command.filters))
    if refusal is not None:
        return refusal
    removed: dict[AccessControlEntry, None] = {}
    outcomes = []
    for message in command.filters:
        try:
            meant = list(image.access_rules.matching(AccessControlFilter.from_message(message)))
        except ValueError as error:
            outcomes.append(command_pb2.DeletedAcls(error_code=ErrorCode.INVALID_REQUEST, error_message=str(error)))
            continue
        removed |= dict.fromkeys(meant)
        outcomes.append(command_pb2.DeletedAcls(entries=[entry.to_message() for entry in meant]))
    if len(removed) > RECORDS_PER_COMMAND_MAX:
        return refused(
            ErrorCode.POLICY_VIOLATION,
            f"the filters mean {len(removed)} ACLs; at most {RECORDS_PER_COMMAND_MAX} can be removed at once",
        )
    records = tuple(access_control_record(entry, removed=True) for entry in removed)
    return ControllerResult(records, CommandResponse(delete_acls=command_pb2.DeleteAclsResult(filters=outcomes)))


def decide_alter_scram_credentials(
    image: MetadataImage, command: command_pb2.AlterScramCredentialsCommand
) -> ControllerResult:
    """Creates, replaces and deletes credentials. A user may be named once, whatever the mechanism."""
    refusal = _refusal(len(command.upsertions) + len(command.deletions))
    if refusal is not None:
        return refusal
    times_named = Counter(message.user for message in (*command.deletions, *command.upsertions))
    remaining = USERS_MAX - len(image.scram_credentials)
    outcomes: dict[str, ItemError | None] = {}
    records: list[MetadataRecord] = []
    for messages, is_deletion in ((command.deletions, True), (command.upsertions, False)):
        for message in messages:
            if times_named[message.user] > 1:
                change: MetadataRecord | ItemError = ItemError(
                    ErrorCode.DUPLICATE_RESOURCE, f"user {message.user!r} is named more than once in one request"
                )
            elif is_deletion:
                change = _deletion(image, message)
            elif len(records) >= remaining:
                change = ItemError(ErrorCode.POLICY_VIOLATION, f"a cluster has at most {USERS_MAX} credentials")
            else:
                change = decide_credential(message)
            outcomes[message.user] = change if isinstance(change, ItemError) else None
            if not isinstance(change, ItemError):
                records.append(change)
    if records and not image.secret and len(command.proposed_secret) == SECRET_BYTES:
        records.insert(0, secret_record(image, command.proposed_secret))
    result = command_pb2.AlterScramCredentialsResult(
        users=[
            command_pb2.AlteredUser(
                user=user, error_code=error.error_code if error else 0, error_message=error.message if error else ""
            )
            for user, error in outcomes.items()
        ]
    )
    return ControllerResult(tuple(records), CommandResponse(alter_scram_credentials=result))


def decide_replace_secret(image: MetadataImage, command: command_pb2.ReplaceSecretCommand) -> ControllerResult:
    """Replaces the secret that signs login tokens."""
    if len(command.secret) != SECRET_BYTES:
        return refused(ErrorCode.INVALID_REQUEST, f"a secret has {SECRET_BYTES} bytes")
    return ControllerResult((secret_record(image, command.secret),), CommandResponse())


def secret_record(image: MetadataImage, secret: bytes) -> MetadataRecord:
    """Returns the record that gives the cluster this secret."""
    return cluster_record(image.cluster_id or "", image.first_leader_epoch, secret, image.metadata_version)


def _deletion(image: MetadataImage, message: security_pb2.ScramCredential) -> MetadataRecord | ItemError:
    mechanism = _mechanism(message)
    if isinstance(mechanism, ItemError):
        return mechanism
    credential = image.scram_credentials.get((message.user, mechanism))
    if credential is None:
        return ItemError(
            ErrorCode.RESOURCE_NOT_FOUND, f"user {message.user!r} has no credential for {mechanism.sasl_name}"
        )
    return scram_credential_removed_record(credential)


def decide_credential(message: security_pb2.ScramCredential) -> MetadataRecord | ItemError:
    """Returns the record of a new credential, or why it is refused."""
    mechanism = _mechanism(message)
    if isinstance(mechanism, ItemError):
        return mechanism
    credential = ScramCredential.from_message(message)
    if not ITERATIONS_MIN <= credential.iterations <= ITERATIONS_MAX:
        return ItemError(
            ErrorCode.UNACCEPTABLE_CREDENTIAL, f"iterations must be between {ITERATIONS_MIN} and {ITERATIONS_MAX}"
        )
    if not 0 < len(credential.salt) <= SALT_BYTES_MAX:
        return ItemError(ErrorCode.UNACCEPTABLE_CREDENTIAL, f"a salt has 1 to {SALT_BYTES_MAX} bytes")
    if {len(credential.stored_key), len(credential.server_key)} != {mechanism.digest_bytes}:
        return ItemError(
            ErrorCode.UNACCEPTABLE_CREDENTIAL, f"the keys of {mechanism.sasl_name} have {mechanism.digest_bytes} bytes"
        )
    return scram_credential_record(credential)


def _mechanism(message: security_pb2.ScramCredential) -> ScramMechanism | ItemError:
    """Returns the mechanism, or an error if the user or the mechanism is not valid."""
    if not message.user:
        return ItemError(ErrorCode.UNACCEPTABLE_CREDENTIAL, "a user needs a name")
    if len(message.user) > NAME_LENGTH_MAX:
        return ItemError(ErrorCode.UNACCEPTABLE_CREDENTIAL, f"a user name has at most {NAME_LENGTH_MAX} characters")
    try:
        return ScramMechanism(message.mechanism)
    except ValueError:
        return ItemError(ErrorCode.UNSUPPORTED_SASL_MECHANISM, "the mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512")


def decide_alter_client_quotas(image: MetadataImage, command: command_pb2.AlterClientQuotasCommand) -> ControllerResult:
    """Sets and removes limits. Those of one entity are changed together or not at all."""
    refusal = _refusal(len(command.quotas))
    if refusal is not None:
        return refusal
    by_entity: dict[QuotaEntity, list[security_pb2.ClientQuota]] = {}
    for quota in command.quotas:
        by_entity.setdefault(entity_of(quota.entity), []).append(quota)
    outcomes = []
    records: list[MetadataRecord] = []
    remaining = QUOTAS_MAX - len(image.quotas)
    for entity, quotas in by_entity.items():
        problem = _entity_problem(entity) or _quotas_problem(entity, quotas)
        if problem is None and entity not in image.quotas:
            remaining -= 1
            problem = None if remaining >= 0 else f"a cluster has quotas for at most {QUOTAS_MAX} entities"
        if problem is None:
            records.extend(_quota_records(image, entity, quotas))
        outcomes.append(
            command_pb2.AlteredQuotaEntity(
                entity=entity_parts(entity),
                error_code=0 if problem is None else ErrorCode.INVALID_REQUEST,
                error_message=problem or "",
            )
        )
    result = command_pb2.AlterClientQuotasResult(entities=outcomes)
    return ControllerResult(
        () if command.validate_only else tuple(records), CommandResponse(alter_client_quotas=result)
    )


def _entity_problem(entity: QuotaEntity) -> str | None:
    types = [kind for kind, _ in entity]
    if not types:
        return "a quota needs a user, a client id or an address"
    unknown = next((kind for kind in types if kind not in _TYPES_OF_ENTITIES), None)
    if unknown is not None:
        return f"quotas are for user, client-id and ip, not for {unknown[:80]!r}"
    if len(set(types)) < len(types):
        return "a quota names each type of entity once"
    if IP in types and len(types) > 1:
        return "a quota for an address cannot be combined with users or client ids"
    if any(name == "" for _, name in entity):
        return "the name of an entity must not be empty; leave it out for the default"
    if any(name is not None and len(name) > NAME_LENGTH_MAX for _, name in entity):
        return f"the name of an entity has at most {NAME_LENGTH_MAX} characters"
    return None


def _quotas_problem(entity: QuotaEntity, quotas: Iterable[security_pb2.ClientQuota]) -> str | None:
    known = frozenset({CONNECTION_CREATION_RATE}) if entity[0][0] == IP else CLIENT_QUOTAS
    seen = set()
    for quota in quotas:
        if quota.key in seen:
            return f"{quota.key[:80]} is named more than once"
        seen.add(quota.key)
        if quota.key not in known:
            return f"{quota.key[:80]!r} is no quota of {entity[0][0]}; there are {', '.join(sorted(known))}"
        if not quota.HasField("value"):
            continue
        if not (quota.value > 0 and math.isfinite(quota.value)):
            return f"{quota.key} must be greater than 0"
        if quota.key in INTEGER_QUOTAS and quota.value % 1 > 1e-6:
            return f"{quota.key} must be a whole number"
    return None


def _quota_records(
    image: MetadataImage, entity: QuotaEntity, quotas: Iterable[security_pb2.ClientQuota]
) -> list[MetadataRecord]:
    now = image.quotas.get(entity, {})
    wanted = {quota.key: quota.value if quota.HasField("value") else None for quota in quotas}
    return [client_quota_record(entity, key, limit) for key, limit in wanted.items() if now.get(key) != limit]


def _refusal(count: int) -> ControllerResult | None:
    """Refuses a command that is too large."""
    if count > ENTRIES_PER_COMMAND_MAX:
        return refused(ErrorCode.INVALID_REQUEST, f"at most {ENTRIES_PER_COMMAND_MAX} entries in one request")
    return None


def _outcome(error: ItemError | None) -> command_pb2.ItemOutcome:
    if error is None:
        return command_pb2.ItemOutcome()
    return command_pb2.ItemOutcome(error_code=error.error_code, error_message=error.message)
