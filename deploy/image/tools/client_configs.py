"""The part of `kafka-configs` for users, client ids and addresses: passwords and quotas."""

import hashlib
import re
from collections.abc import Mapping
from typing import Final

from kio.schema.alter_client_quotas.v1 import request as quota
from kio.schema.alter_client_quotas.v1.response import AlterClientQuotasResponse
from kio.schema.alter_user_scram_credentials.v0 import request as scram
from kio.schema.alter_user_scram_credentials.v0.response import AlterUserScramCredentialsResponse
from kio.schema.describe_client_quotas.v1.request import ComponentData, DescribeClientQuotasRequest
from kio.schema.describe_client_quotas.v1.response import DescribeClientQuotasResponse
from kio.schema.describe_user_scram_credentials.v0.request import DescribeUserScramCredentialsRequest
from kio.schema.describe_user_scram_credentials.v0.response import DescribeUserScramCredentialsResponse
from kio.static.primitive import f64, i8, i32

from ....base.escaping import printable
from ....kafka_client.connection import Connection, check
from ....proto.access_control import user_name_mistake
from ....proto.errors import KafkaConfigurationError
from ....proto.scram_salt import new_salt

_MECHANISMS: Final = {"SCRAM-SHA-256": i8(1), "SCRAM-SHA-512": i8(2)}
_CREDENTIAL: Final = re.compile(r"(?:iterations=([0-9]{1,5}),\s*)?password=(.+?)(?:,\s*iterations=([0-9]{1,5}))?")
_ITERATIONS: Final = 4096
_TYPES: Final = {"user": "user", "client": "client-id", "ip": "ip"}
_EXACT = i8(0)
_DEFAULT = i8(1)
_ANY = i8(2)


def alter(connection: Connection, entity: Mapping[str, str | None], changes: Mapping[str, str | None]) -> None:
    """Sets and removes passwords and quotas. An empty name in `entity` stands for the defaults."""
    passwords = {key: value for key, value in changes.items() if key in _MECHANISMS}
    user = entity.get("user") or ""
    if passwords and (len(entity) > 1 or not user):
        raise KafkaConfigurationError("only a user with a name has a password")
    requests = [_password_request(user, mechanism, text) for mechanism, text in passwords.items()]
    limits = tuple(_limit(key, value) for key, value in changes.items() if key not in passwords)
    for request in requests:  # a request may name each user once
        check(connection.call(request, AlterUserScramCredentialsResponse).results[0], user)
    if limits:
        parts = (quota.EntityData(entity_type=_TYPES[kind], entity_name=name or None) for kind, name in entity.items())
        entry = quota.EntryData(entity=tuple(parts), ops=limits)
        change = quota.AlterClientQuotasRequest(entries=(entry,), validate_only=False)
        check(connection.call(change, AlterClientQuotasResponse).entries[0])
    kind, name = next(iter(entity.items()))
    what = f"config for {kind} {name}" if name else f"default config for {kind}s in the cluster"
    print(f"Completed updating {what}.")


def describe(connection: Connection, entity: Mapping[str, str | None]) -> None:
    """Prints quotas, and how users can log in. None in `entity` stands for all names."""
    components = tuple(
        ComponentData(
            entity_type=_TYPES[kind],
            match_type=_EXACT if name else _DEFAULT if name == "" else _ANY,
            match=name or None,
        )
        for kind, name in entity.items()
    )
    request = DescribeClientQuotasRequest(components=components, strict=True)
    response = connection.call(request, DescribeClientQuotasResponse)
    check(response)
    for entry in response.entries or ():
        who = ", ".join(_shown(part.entity_type, part.entity_name) for part in entry.entity)
        print(f"Quota configs for {who} are {', '.join(f'{quota.key}={quota.value}' for quota in entry.values)}")
    if entity.keys() == {"user"} and entity["user"] != "":
        _describe_passwords(connection, entity["user"])


def _describe_passwords(connection: Connection, user: str | None) -> None:
    response = connection.call(DescribeUserScramCredentialsRequest(users=None), DescribeUserScramCredentialsResponse)
    check(response)
    names = {number: name for name, number in _MECHANISMS.items()}
    for result in response.results:
        if user in (None, result.user):
            credentials = (f"{names[info.mechanism]}=iterations={info.iterations}" for info in result.credential_infos)
            print(f"SCRAM credential configs for {_shown('user', result.user)} are {', '.join(credentials)}")


def _shown(kind: str, name: str | None) -> str:
    kind = "user-principal" if kind == "user" else kind
    return f"the default {kind}" if name is None else f"{kind} '{printable(name)}'"


def _password_request(user: str, mechanism: str, text: str | None) -> scram.AlterUserScramCredentialsRequest:
    number = _MECHANISMS[mechanism]
    if text is None:
        deletion = scram.ScramCredentialDeletion(name=user, mechanism=number)
        return scram.AlterUserScramCredentialsRequest(deletions=(deletion,), upsertions=())
    if mistake := user_name_mistake(user):
        raise KafkaConfigurationError(f"user {user!r}: {mistake}")
    match = _CREDENTIAL.fullmatch(text)
    if match is None:
        raise KafkaConfigurationError(f"write {mechanism}=[password=...], or {mechanism}=[iterations=N,password=...]")
    iterations = int(match[1] or match[3] or 0) or _ITERATIONS
    salt = new_salt()
    salted = hashlib.pbkdf2_hmac(f"sha{mechanism[-3:]}", match[2].encode(), salt, iterations)
    upsertion = scram.ScramCredentialUpsertion(
        name=user, mechanism=number, iterations=i32(iterations), salt=salt, salted_password=salted
    )
    return scram.AlterUserScramCredentialsRequest(deletions=(), upsertions=(upsertion,))


def _limit(key: str, text: str | None) -> quota.OpData:
    try:
        return quota.OpData(key=key, value=f64(float("0" if text is None else text)), remove=text is None)
    except TypeError, ValueError:
        raise KafkaConfigurationError(f"{key}: must be a quota with a number, or {' or '.join(_MECHANISMS)}") from None
