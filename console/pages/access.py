"""Who may do what: access control lists (ACLs), users with passwords, and quotas."""

import asyncio
import json
from collections.abc import Mapping, Sequence
from typing import Final

from starlette.datastructures import FormData
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...client.admin import Admin
from ...client.admin.security import ClientQuota, UserScramCredential
from ...operations.quotas import entity_text, limit_text, matching_quotas, parse_limit
from ...operations.user_acls import STORED_ACLS_STAY, UserAllows, allows_leaving_with, remove_allows
from ...proto.access_control import (
    ANYTHING,
    CLUSTER_NAME,
    SUPPORTED_OPERATIONS,
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from ...proto.errors import ErrorCode, KafkaError
from ..lists import Column, Table, numeric, searched
from ..site import UnconfirmedError, change, if_allowed, in_steps, render, text_of, visit_of

_LOCK_OUT: Final = "This may take away your own permission to change rules, unless you are a super user."
_RULE_COLUMNS: Final[tuple[Column[AccessControlEntry], ...]] = (
    searched("Principal", lambda entry: entry.principal),
    Column("Permission", lambda entry: entry.permission.name),
    Column("Operation", lambda entry: entry.operation.name),
    searched("Resource", lambda entry: f"{entry.resource_type.name} {entry.name}"),
    searched("Host", lambda entry: entry.host),
    Column(""),
)
_USER_COLUMNS: Final[tuple[Column[UserScramCredential], ...]] = (
    searched("User", lambda credential: credential.user),
    Column("Mechanism", lambda credential: credential.mechanism),
    Column(""),
)
_QUOTA_COLUMNS: Final[tuple[Column[tuple[Mapping[str, str | None], str, float]], ...]] = (
    searched("For", lambda row: entity_text(row[0])),
    searched("Quota", lambda row: row[1]),
    numeric("Limit", lambda row: row[2]),
    Column(""),
)


class _LockOutError(UnconfirmedError):
    """A new rule would take the visitor's permission to change rules."""

    warning: Final = "Only another administrator can then undo it."


def _is_about_own_permission(entry: AccessControlEntry, login: str) -> bool:
    """Returns True if a rule decides whether the visitor may change rules.

    Without a login, the console does not know its principal, which may be that of a certificate.
    """
    is_own = not login or entry.principal in (f"User:{login}", f"User:{ANYTHING}")
    return (
        is_own and entry.resource_type is ResourceType.CLUSTER and entry.operation in (Operation.ALTER, Operation.ALL)
    )


def _last_allows(entries: Sequence[AccessControlEntry], login: str) -> list[AccessControlEntry]:
    """Returns the rules without which the visitor may be unable to change rules."""
    allows = [
        entry for entry in entries if entry.permission is Permission.ALLOW and _is_about_own_permission(entry, login)
    ]
    certain = {entry for entry in allows if login and entry.host == ANYTHING}
    return [entry for entry in allows if not certain - {entry}]


async def page(request: Request) -> Response:
    admin = visit_of(request).admin()
    entries = []
    has_authorizer = True
    try:
        entries = await admin.describe_acls()
    except KafkaError as error:
        if error.error_code is not ErrorCode.SECURITY_DISABLED:
            raise
        has_authorizer = False
    entries.sort(key=lambda entry: (entry.principal, entry.resource_type, entry.name))
    quotas = await if_allowed(admin.describe_client_quotas())  # they need another permission than the ACLs
    limits = [
        (quota.entity, *limit) for quota in matching_quotas(quotas or (), {}) for limit in sorted(quota.limits.items())
    ]
    return render(
        request,
        "access.html",
        entries=Table(request, entries, _RULE_COLUMNS),
        has_authorizer=has_authorizer,
        own_rules=_last_allows(entries, visit_of(request).login),
        lock_out=_LOCK_OUT,
        users=Table(request, await admin.describe_user_scram_credentials(), _USER_COLUMNS, "users-"),
        quotas=None if quotas is None else Table(request, limits, _QUOTA_COLUMNS, "quotas-"),
        entity_text=entity_text,
        limit_text=limit_text,
        resource_types=list(SUPPORTED_OPERATIONS),
        operations=[
            Operation.ALL,
            *dict.fromkeys(operation for some in SUPPORTED_OPERATIONS.values() for operation in some),
        ],
    )


def _entry(form: FormData) -> AccessControlEntry:
    """Returns the ACL that a form describes.

    :raises ValueError, KeyError: something is missing, or not known
    """
    resource_type = ResourceType[text_of(form, "resource_type")]
    return AccessControlEntry(
        resource_type=resource_type,
        pattern_type=PatternType[str(form.get("pattern", "LITERAL"))],
        name=CLUSTER_NAME if resource_type is ResourceType.CLUSTER else text_of(form, "name"),
        principal=text_of(form, "principal"),
        host=str(form.get("host", "")).strip() or ANYTHING,
        operation=Operation[text_of(form, "operation")],
        permission=Permission[text_of(form, "permission")],
    )


async def _add(request: Request, form: FormData) -> str:
    entry = _entry(form)
    if mistake := entry.mistake():
        raise ValueError(mistake)
    is_own_deny = entry.permission is Permission.DENY and _is_about_own_permission(entry, visit_of(request).login)
    if is_own_deny and "confirmed" not in form:
        raise _LockOutError("Add the rule", [f"{entry}.", _LOCK_OUT])
    await visit_of(request).admin().create_acls([entry])
    return f"Added: {entry}."


async def _remove(request: Request, form: FormData) -> str:
    entry = _entry(form)
    removed = await visit_of(request).admin().delete_acls([AccessControlFilter.exactly(entry)])
    return f"Removed: {entry}." if removed else "This rule had already been removed."


async def _set_password(request: Request, form: FormData) -> str:
    text_of(form, "password")
    user, password = text_of(form, "user"), str(form["password"])  # spaces at its ends are part of it
    visit = visit_of(request)
    if user != visit.login:
        await visit.admin().set_password(user, password)
        return f"{user} can log in with the new password."
    await visit.workspace.change_password(password)
    advice = "" if visit.user else " Write it into your client settings, too, before you run klamm again."
    return f"{user} can log in with the new password. The console now uses it.{advice}"


async def _delete_user(request: Request, form: FormData) -> str:
    user = text_of(form, "user")
    mechanism = text_of(form, "mechanism")
    visit = visit_of(request)

    def delete() -> UserAllows:
        with Admin(**visit.workspace.settings) as admin:
            allows = allows_leaving_with(admin, user, mechanism)
            if user == visit.login:
                allows.check_not_needed(user)
            remove_allows(admin, allows)
            with in_steps(bool(allows.removable)):
                admin.delete_password(user, mechanism)
            return allows

    allows = await asyncio.to_thread(delete)
    removed = "".join(f" Removed: {entry}." for entry in allows.removable)
    kept = "".join(f" Kept, because its resource would be open without it: {entry}." for entry in allows.kept)
    unknown = "" if allows.are_known else f" {STORED_ACLS_STAY}"
    return f"{user} can no longer log in by {mechanism}.{removed}{kept}{unknown}"


async def _replace_secret(request: Request, _: FormData) -> str:
    await visit_of(request).admin().replace_secret()
    return "Replaced the secret. Older login tokens are now refused."


async def _set_quota(request: Request, form: FormData) -> str:
    names = {kind: str(form.get(kind, "")).strip() for kind in ("user", "client-id", "ip")}
    names["user"] = names["user"].removeprefix("User:")  # as in rules; here it would match nobody
    entity = {kind: None if name == "<default>" else name for kind, name in names.items() if name}
    if not entity:
        raise ValueError("name a user, a client id or an address")
    key = text_of(form, "key")
    try:
        limit = parse_limit(key, text_of(form, "limit"))
    except KafkaError as error:
        raise ValueError(str(error)) from None  # nothing was changed
    await visit_of(request).admin().alter_client_quotas([ClientQuota(entity, {key: limit})])
    return f"{key} is now {limit_text(key, limit)} for {entity_text(entity)}."


async def _remove_quota(request: Request, form: FormData) -> str:
    admin = visit_of(request).admin()
    key = text_of(form, "key")
    seen = json.loads(text_of(form, "quota"))
    for quota in await admin.describe_client_quotas():
        if [quota.entity, quota.limits.get(key)] == seen:
            await admin.alter_client_quotas([ClientQuota(quota.entity, {key: None})])
            return f"Removed {key} of {entity_text(quota.entity)}."
    raise ValueError("this quota was changed or removed in the meantime")


ROUTES = [
    Route("/access", page),
    Route("/access/rules", change(_add), methods=["POST"]),
    Route("/access/rules/remove", change(_remove), methods=["POST"]),
    Route("/access/quotas", change(_set_quota), methods=["POST"]),
    Route("/access/quotas/remove", change(_remove_quota), methods=["POST"]),
    Route("/access/secret", change(_replace_secret), methods=["POST"]),
    Route("/access/users", change(_set_password), methods=["POST"]),
    Route("/access/users/remove", change(_delete_user), methods=["POST"]),
]
