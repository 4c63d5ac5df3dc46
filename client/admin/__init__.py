"""The admin client: topics and brokers, groups, transactions, and users with their permissions."""

from .client_warnings import ClientWarningInfo, ClientWarningList
from .cluster import Admin, AsyncAdmin
from .connections import ConnectionInfo, ConnectionList

__all__ = ["Admin", "AsyncAdmin", "ClientWarningInfo", "ClientWarningList", "ConnectionInfo", "ConnectionList"]
