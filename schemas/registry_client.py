"""Requests to a schema registry: Klamm's, or another with Confluent's API. They block; threads may share a client.

A registry is not trusted. Its responses are limited in size and time, and a redirect is never followed, so no other
server sees the login.
"""

import base64
import http.client
import ipaddress
import json
import ssl
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, override
from urllib.parse import quote, urlencode, urlsplit

from ..proto.severity import Severity
from ..transport.tls.trust import trusting_context

READY_PATH: Final = "/readyz"
"""Klamm's registry says here, without a login, whether it can serve."""
NEARLY_FULL: Final = "nearlyFull"
"""The field of that response which is true while the registry is near its limit of size."""
REQUESTS_FAIL: Final = "requestsFail"
"""The field of that response which is true for some minutes after a request has got a status of 500 or more."""
_WARNINGS: Final = {
    NEARLY_FULL: (
        "has used most of max.stored.bytes. Delete unused versions permanently, or raise that setting",
        "docs/operations/registry.md#size-limit",
    ),
    REQUESTS_FAIL: (
        "has failed to serve requests in the last minutes. Look at its log, and at the in-sync replicas of its topic",
        "docs/operations/troubleshooting.md#what-the-status-says",
    ),
}
"""For each of those fields, the end of a sentence and the page that says more."""
_CONTENT_TYPE: Final = "application/vnd.schemaregistry.v1+json"
_MESSAGE_MAX: Final = 4000
_BUSY: Final = (408, 429)
"""The registry has not carried out the request, and asks for it again later."""
_FIRST_PAUSE_S: Final = 0.25
_PORTS: Final = {"http": 80, "https": 443}


class RegistryHealth(NamedTuple):
    """What `klamm status` says about the instances of a registry."""

    problems: dict[str, Severity]
    """A reason and its severity for each instance that cannot serve."""
    warnings: dict[str, str]
    """What needs a person, although the instances serve, with the page of the documentation for each."""


class RegistryError(Exception):
    """A request to a schema registry has failed."""

    def __init__(self, message: str, status: int = 0, code: int = 0) -> None:
        """Creates an error with the attributes `status` and `code`.

        :param message: what has failed
        :param status: the HTTP status, or 0 if there was no usable response
        :param code: the registry's own error code, such as 40401. The default is the status.
        """
        super().__init__(message)
        self.status = status
        self.code = code or status


class RegistryUnavailableError(RegistryError):
    """No instance of the registry has answered, or each has reported that it fails or is too busy."""


class RegistryBusyError(RegistryUnavailableError):
    """The registry limits the rate of requests, or has timed out while reading one."""

    retry_after_s = 0
    """The pause that it asks for."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistrySettings:
    """Where a registry is, and how to log in: with user and password (Basic), a bearer token, or a certificate."""

    url: str
    """One, or those of several instances with commas between them."""
    user: str = ""
    password: str = field(default="", repr=False)
    token: str = field(default="", repr=False)
    ca_file: str | None = None
    adds_system_cas: bool = False
    """Trust the system's certificate authorities even if there is a `ca_file`."""
    certificate_file: str | None = None
    key_file: str | None = None
    key_password: str | None = field(default=None, repr=False)
    has_cluster_users: bool = False
    """It belongs to the cluster, so it may learn the passwords of the cluster's users."""
    login_advice: str = ""
    """Added to the message if the registry asks for a login."""
    user_agent: str = "klamm"
    timeout_s: float = 5.0
    """The time limit for each instance, and for the pauses before a throttled request is repeated."""
    response_bytes_max: int = 4 << 20


def parse_urls(text: str) -> list[str]:
    """Returns the URLs between the commas.

    :raises ValueError: one is not valid; the message does not quote it
    """
    urls = [url.strip().rstrip("/") for url in text.split(",")]
    for url in urls:
        try:
            parts = urlsplit(url)
            is_valid = parts.scheme in _PORTS and parts.hostname and parts.port != 0
        except ValueError:
            is_valid = False
        if not is_valid or not url.isascii() or not url.isprintable() or set(url) & set(" ?#"):
            raise ValueError("the URL of a registry must look like http://localhost:8081 or https://HOST:PORT")
    return urls


def is_private(url: str) -> bool:
    """Returns True if nobody on the network can read what is sent there: it uses TLS, or stays on this machine."""
    parts = urlsplit(url)
    try:
        return parts.scheme == "https" or parts.hostname == "localhost" or _is_loopback(parts.hostname or "")
    except ValueError:
        return False


def _is_loopback(host: str) -> bool:
    return ipaddress.ip_address(host).is_loopback


def path_of(*parts: object) -> str:
    """Joins the parts of a path. A subject may contain any character."""
    return "".join(f"/{quote(str(part), safe='')}" for part in parts)


@contextmanager
def expected_shape() -> Iterator[None]:
    """Translates the errors of code that reads a malformed response.

    :raises RegistryError: the response lacks a field, or has a wrong type
    """
    try:
        yield
    except (KeyError, IndexError, TypeError, AttributeError, OverflowError, RecursionError) as error:
        raise RegistryError(f"the registry does not answer as expected ({type(error).__name__})") from error


class RegistryClient:
    """Sends each request to the instance that has answered last, and to the others if that one fails.

    :raises ValueError: a URL is not valid
    :raises OSError: a file for TLS cannot be used
    """

    def __init__(self, settings: RegistrySettings) -> None:
        self.settings = settings
        self._urls = parse_urls(settings.url)
        self._first = 0
        self._tls = _tls_context(settings) if any(urlsplit(url).scheme == "https" for url in self._urls) else None
        self._headers = {"Accept": f"{_CONTENT_TYPE}, application/json", "User-Agent": settings.user_agent}
        if settings.token:
            self._headers["Authorization"] = f"Bearer {settings.token}"
        elif settings.user:
            login = base64.b64encode(f"{settings.user}:{settings.password}".encode()).decode()
            self._headers["Authorization"] = f"Basic {login}"

    @override
    def __reduce__(self) -> tuple[type[RegistryClient], tuple[RegistrySettings]]:
        return type(self), (self.settings,)  # a TLS context cannot be pickled

    @property
    def name(self) -> str:
        """Names the registry in a sentence."""
        return f"the registry at {','.join(map(without_login, self._urls))}"

    def get(self, path: str, **query: object) -> Any:
        """Sends a GET request, as `request` describes."""
        return self.request("GET", path, None, **query)

    def find(self, path: str, **query: object) -> Any:
        """Works like `get`, but returns None if there is no such thing."""
        try:
            return self.get(path, **query)
        except RegistryError as error:
            if error.status != 404:
                raise
            return None

    def request(self, method: str, path: str, body: Mapping[str, Any] | None = None, **query: object) -> Any:
        """Returns the JSON of the response. Parameters that are None or False are left out.

        A request that gets 408 or 429 is repeated, with growing pauses.

        :raises RegistryError: the request was refused; `RegistryUnavailableError` if no instance could answer it
        """
        given = {name: value for name, value in query.items() if value is not None and value is not False}
        if given:
            path += "?" + urlencode({name: "true" if value is True else value for name, value in given.items()})
        content = None if body is None else json.dumps(body).encode()
        pause_s = _FIRST_PAUSE_S
        left_s = self.settings.timeout_s
        while True:
            try:
                return self._ask_any(method, path, content)
            except RegistryBusyError as error:
                pause_s = min(max(pause_s, error.retry_after_s), left_s)
                if pause_s <= 0:
                    raise
            time.sleep(pause_s)
            left_s -= pause_s
            pause_s *= 2

    def _ask_any(self, method: str, path: str, content: bytes | None) -> Any:
        first = self._first
        count = len(self._urls)
        for step in range(count):
            try:
                return self._ask(self._urls[(first + step) % count], method, path, content)
            except RegistryUnavailableError:
                self._first = (first + step + 1) % count
                if step == count - 1:
                    raise
        raise AssertionError("there is always a URL")

    def health(self) -> RegistryHealth:
        """Asks every instance whether it can serve, and whether it needs a person nevertheless.

        As in the sample alerts, a dead instance is a warning. One that runs and is not ready is critical, because the
        cause is usually the topic that all instances share.
        """
        problems = {}
        warnings = {}
        for url in self._urls:
            try:
                readiness = self._readiness(url)
            except RegistryUnavailableError as error:
                problems[str(error)] = Severity.CRITICAL if error.status >= 500 else Severity.WARNING
            except RegistryError as error:
                problems[f"it is not known whether the schema registry can serve: {error}"] = Severity.WARNING
            else:
                for name, (text, page) in _WARNINGS.items():
                    if isinstance(readiness, dict) and readiness.get(name):
                        warnings[f"the registry at {without_login(url)} {text}"] = page
        return RegistryHealth(problems, warnings)

    def _readiness(self, url: str) -> Any:
        try:
            return self._ask(url, "GET", READY_PATH, None)
        except RegistryUnavailableError:
            raise
        except RegistryError:  # other registries lack that path
            return self._ask(url, "GET", "/subjects?limit=1", None)

    def _ask(self, url: str, method: str, path: str, content: bytes | None) -> Any:
        name = f"the registry at {without_login(url)}"
        try:
            status, retry_after, received = self._exchange(url, method, path, content)
        except (OSError, ValueError, http.client.HTTPException) as error:
            reason = getattr(error, "strerror", None) or (error if isinstance(error, OSError) else type(error).__name__)
            raise RegistryUnavailableError(f"{name} does not answer ({reason})") from None
        try:
            document = json.loads(received) if received or status >= 300 else None
        except ValueError, RecursionError:
            if status < 300:
                raise RegistryError(f"{name} does not answer with JSON; is this the URL of a registry?") from None
            document = None
        if status >= 300:
            raise self._refusal(name, status, document if isinstance(document, dict) else {}, retry_after)
        return document

    def _exchange(self, url: str, method: str, path: str, content: bytes | None) -> tuple[int, str, bytes]:
        parts = urlsplit(url)
        timeout_s = self.settings.timeout_s
        host = str(parts.hostname)
        port = parts.port or _PORTS[parts.scheme]
        connection = (
            http.client.HTTPSConnection(host, port, timeout=timeout_s, context=self._tls)
            if parts.scheme == "https"
            else http.client.HTTPConnection(host, port, timeout=timeout_s)
        )
        deadline_s = time.monotonic() + timeout_s
        headers = self._headers if content is None else {**self._headers, "Content-Type": _CONTENT_TYPE}
        with closing(connection):
            connection.request(method, parts.path + path, content, headers)
            with connection.getresponse() as response:
                received = bytearray()
                while chunk := response.read1(1 << 16):
                    received += chunk
                    if len(received) > self.settings.response_bytes_max:
                        raise RegistryError("the response of the registry is too long")
                    if time.monotonic() > deadline_s:
                        raise TimeoutError("timed out")
                return response.status, response.getheader("Retry-After", ""), bytes(received)

    def _refusal(self, name: str, status: int, document: dict[str, Any], retry_after: str) -> RegistryError:
        code = document.get("error_code")
        code = code if isinstance(code, int) else status
        message = str(document.get("message") or "")[:_MESSAGE_MAX]
        if status < 400:
            return RegistryError(f"{name} redirects to another address; name that one instead", status)
        if status == 401:
            advice = self.settings.login_advice
            what = "has refused the login" if "Authorization" in self._headers else "asks for a login"
            return RegistryError(f"{name} {what}{'; ' + advice if advice else ''}", status, code)
        if status in _BUSY:
            busy = RegistryBusyError(f"{name} asks to try again later: {message or f'HTTP {status}'}", status, code)
            busy.retry_after_s = int(retry_after[:9]) if retry_after.isdecimal() else 0
            return busy
        if status >= 500:
            return RegistryUnavailableError(f"{name} has failed: {message or f'HTTP {status}'}", status, code)
        return RegistryError(message or f"{name} answers with HTTP {status}", status, code)


def without_login(url: str) -> str:
    """Removes user and password from a URL."""
    parts = urlsplit(url)
    return parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl()


def _tls_context(settings: RegistrySettings) -> ssl.SSLContext:
    context = trusting_context(ca_file=settings.ca_file, adds_system_cas=settings.adds_system_cas)
    if settings.certificate_file:
        # With a function, OpenSSL never asks for the password on the terminal.
        context.load_cert_chain(settings.certificate_file, settings.key_file, lambda: settings.key_password or "")
    return context
