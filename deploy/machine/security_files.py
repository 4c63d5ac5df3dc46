"""The files that only a secure local cluster has: certificates, two users, and settings for its nodes.

    <folder>/security/ca.pem          what clients must trust
    <folder>/security/brokers.pem     key and certificate of the brokers
    <folder>/security/admin/password  of the super user
    <folder>/security/app/password    of a user without any permission
    <folder>/security/app/*           the settings with which each client logs in (client_settings.py)
    <folder>/security/metrics-token   for /metrics; every cluster that checks ACLs has it, even without logins

Only the user who has started the cluster can read them.
"""

import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from ...base import text_files
from ...base.real_time import wall_time
from ...proto.errors import KafkaConfigurationError
from .errors import ClusterStateError
from .git_ignore import ignore_in_git, remove_git_ignore
from .paths import path_exists
from .quorum_formation import is_formed

ADMIN: Final = "admin"
"""The super user. Klamm's own commands log in with this name."""
APP: Final = "app"
"""The user for the program that is tested. It has no permissions until it is given some."""
MECHANISMS: Final = ("SCRAM-SHA-512", "SCRAM-SHA-256")
"""Each user gets credentials for both mechanisms. PLAIN checks the same passwords."""
_FOLDER: Final = "security"
_AUTHORITY: Final = "ca.pem"
_BROKERS: Final = "brokers.pem"
_PASSWORD: Final = "password"
_METRICS_TOKEN: Final = "metrics-token"
_PASSWORD_BYTES: Final = 18
_HOSTS: Final = ("localhost", "127.0.0.1", "::1")

PERMISSIONS: Final[Mapping[str, str]] = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": f"User:{ADMIN}",
}
"""Settings of brokers and controllers."""


def broker_config(folder: Path) -> dict[str, str]:
    """Returns the settings that make a broker require TLS and a login at all of its ports."""
    return {
        "listener.security.protocol.map": "GRPC:SASL_SSL,KAFKA:SASL_SSL",
        "ssl.keystore.location": str(folder / _FOLDER / _BROKERS),
        "sasl.enabled.mechanisms": ",".join((*MECHANISMS, "PLAIN")),
        **PERMISSIONS,
    }


def registry_config(folder: Path) -> dict[str, str]:
    """Returns the settings by which the schema registry serves HTTPS, and asks for the logins and permissions of the
    cluster.
    """
    return {
        "ssl.keystore.location": str(folder / _FOLDER / _BROKERS),
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": MECHANISMS[0],
        "sasl.plain.username": ADMIN,
        "sasl.plain.password": read_password(folder, ADMIN),
        "ssl.cafile": str(authority_path(folder)),
        "authentication.cache.ms": "0",  # a test expects a permission to count as soon as it has given it
    }


def authority_path(folder: Path) -> Path:
    """Returns the certificate that clients must trust."""
    return folder / _FOLDER / _AUTHORITY


def user_folder(folder: Path, user: str) -> Path:
    """Returns the folder with the settings of one of the two first users."""
    return folder / _FOLDER / user


def read_password(folder: Path, user: str) -> str:
    """Returns the password of one of the two first users."""
    return text_files.read_password(user_folder(folder, user) / _PASSWORD, KafkaConfigurationError)


def metrics_token_path(folder: Path) -> Path:
    """Returns the file with the token for the metrics of a cluster that checks ACLs."""
    return folder / _FOLDER / _METRICS_TOKEN


def create_metrics_token(folder: Path) -> None:
    """Creates the token for the metrics, unless the cluster in this folder has one."""
    if path_exists(metrics_token_path(folder)):
        return
    import secrets

    (folder / _FOLDER).mkdir(mode=0o700, parents=True, exist_ok=True)
    ignore_in_git(folder / _FOLDER)
    write_private(metrics_token_path(folder), secrets.token_urlsafe(_PASSWORD_BYTES) + "\n")


def create_secrets(folder: Path, host: str) -> None:
    """Creates certificates and passwords, unless the cluster in this folder has them.

    :raises ClusterStateError: it has started without them before, so that nobody could log in
    """
    if path_exists(folder / _FOLDER / _BROKERS):
        return
    if is_formed(folder):
        raise ClusterStateError(
            f"the cluster in {folder} has no users, because it was created without logins; choose another folder"
        )
    import secrets

    from ...transport.tls.authority import AUTHORITY_DAYS, CertificateAuthority  # imports cryptography

    (folder / _FOLDER).mkdir(mode=0o700, parents=True, exist_ok=True)
    ignore_in_git(folder / _FOLDER)
    for user in (ADMIN, APP):
        write_private(user_folder(folder, user) / _PASSWORD, secrets.token_urlsafe(_PASSWORD_BYTES) + "\n")
    authority = CertificateAuthority.create("Klamm on this machine", wall_time())  # its key is not kept
    key_store = authority.issue("klamm", hosts=[*dict.fromkeys((*_HOSTS, host))], days=AUTHORITY_DAYS)
    write_private(authority_path(folder), authority.certificate.decode())
    # Written last, because its existence shows that the secrets are complete.
    write_private(folder / _FOLDER / _BROKERS, key_store.decode())


def first_users(folder: Path) -> list[str]:
    """Returns the values of `--add-scram` that let both users log in."""
    return [
        f"{mechanism}=[name={user},password-file={user_folder(folder, user) / _PASSWORD}]"
        for user in (ADMIN, APP)
        for mechanism in MECHANISMS
    ]


def remove_secrets(folder: Path) -> None:
    """Removes the files of a cluster that is deleted, if it has any."""
    has_token = path_exists(metrics_token_path(folder))
    has_logins = path_exists(folder / _FOLDER / _BROKERS)
    if has_token:
        metrics_token_path(folder).unlink()
    if has_logins:
        for user in (ADMIN, APP):
            shutil.rmtree(user_folder(folder, user), ignore_errors=True)
        authority_path(folder).unlink(missing_ok=True)
        (folder / _FOLDER / _BROKERS).unlink()
    if has_token or has_logins:
        remove_git_ignore(folder / _FOLDER)
        if not any((folder / _FOLDER).iterdir()):
            (folder / _FOLDER).rmdir()


def write_private(path: Path, text: str) -> None:
    """Writes a file that only its owner can read, in a folder that only its owner can enter."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w", encoding="utf-8") as file:
        file.write(text)
