"""Converts between Kafka's fields of access control entries and filters, and the messages that controllers take."""

from __future__ import annotations

from typing import Any

from .....cluster.security.acls import PatternType
from .....proto.security_pb2 import AccessControlEntry, AccessControlFilter


def entry_message(creation: Any) -> AccessControlEntry:
    """Converts a part of CreateAcls. Its numbers may be any; controllers check them."""
    return AccessControlEntry(
        resource_type=creation.resource_type,
        pattern_type=getattr(creation, "resource_pattern_type", PatternType.LITERAL),
        resource_name=creation.resource_name,
        principal=creation.principal,
        host=creation.host,
        operation=creation.operation,
        permission=creation.permission_type,
    )


def filter_message(wanted: Any) -> AccessControlFilter:
    """Converts DescribeAcls, or a part of DeleteAcls."""
    return AccessControlFilter(
        resource_type=wanted.resource_type_filter,
        pattern_type=getattr(wanted, "pattern_type_filter", PatternType.LITERAL),
        resource_name=wanted.resource_name_filter,
        principal=wanted.principal_filter,
        host=wanted.host_filter,
        operation=wanted.operation,
        permission=wanted.permission_type,
    )
