"""A store in S3, Google Cloud Storage or Azure Blob Storage, through obstore.

Its client is made at the first call: it starts threads, so it would not work in a process that is forked later.
"""

import asyncio
import os
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from datetime import timedelta
from typing import Any, Final
from urllib.parse import urlsplit

from obstore.exceptions import BaseError
from obstore.store import AzureStore, GCSStore, S3Store

from ...base.bucket_url import BucketUrl
from ...base.text_files import parse_settings, read_text
from ...proto.errors import KafkaConfigurationError
from ...proto.records.batch import Buffer
from .config import ALLOW_HTTP, BucketConfig
from .store import BucketError, Listed, MissingObjectError

type _Client = S3Store | GCSStore | AzureStore
_CLIENTS: Final[dict[str, Any]] = {"s3": S3Store, "gs": GCSStore, "az": AzureStore}
_ENDPOINT_VARIABLES: Final = {
    "s3": ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"),
    "az": ("AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT"),
}
_ENDPOINT_OPTIONS: Final = {"s3": ("endpoint", "aws_endpoint_url_s3"), "gs": ("base_url",), "az": ("endpoint",)}
_RETRIES: Final = {"max_retries": 2, "retry_timeout": timedelta(seconds=5)}  # the callers try again, too
_LOOPBACK: Final = ("localhost", "127.0.0.1", "::1")
_ROLE_SERVERS: Final = ("169.254.169.254", "metadata.google.internal")
_KEY_NAME: Final = re.compile(r"(?:export +)?((?:aws|azure|google)_\w+)", re.IGNORECASE)
_QUOTED: Final = re.compile(r"""(["'])(.*)\1""")
_SECRET_NAME: Final = re.compile(r"(aws|azure|google)_\w*(key|secret|token)", re.IGNORECASE)
_REGION_SETTING: Final = "remote.log.storage.region"
_WRONG_REGION: Final = re.compile(r"redirect without LOCATION|<Region>(?P<expected>[a-z0-9-]{1,40})</Region>")
"""Amazon's S3 redirects a request to the endpoint of another region. Other endpoints refuse its signature."""
_HINTS: Final = {
    "400": "; check remote.log.storage.region and the keys",
    "401": "; check the keys",
    "403": "; check the keys, their permissions and this machine's clock",
    "404": "; check remote.log.storage.url, and create the bucket",
}
_OBJECT_LOCK_HINT: Final = "; a bucket with Object Lock needs AWS_CHECKSUM_ALGORITHM=sha256 beside the keys"


class CloudStore:
    """A `Store` whose objects are in a cloud's bucket."""

    def __init__(self, config: BucketConfig, url: BucketUrl) -> None:
        self._config = config
        self._url = url
        self._client: _Client | None = None
        self._options: dict[str, Any] = {}
        self._preparing = asyncio.Lock()
        self._has_failed = False  # its files are then read again, because they may have new keys

    async def put(self, key: str, data: Buffer) -> None:
        async with self._call() as client:
            # A multipart upload that is cancelled would stay in the bucket, unseen and paid for.
            await client.put_async(key, data, use_multipart=False)

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        async with self._call() as client:
            try:
                if end is not None and end <= start:
                    await client.head_async(key)
                    return b""
                if end is not None:
                    return memoryview(await client.get_range_async(key, start=start, end=end))
                span: Any = {"range": {"offset": start}} if start else {}
                response = await client.get_async(key, options=span)
                return memoryview(await response.buffer_async())
            except FileNotFoundError as error:
                if _means_missing_key(error):
                    raise MissingObjectError(f"{key} is missing") from None
                raise
            except BaseError as error:
                if _status(str(error)) == "416":  # the range begins after the object's end
                    return b""
                raise

    async def list(self, prefix: str) -> AsyncIterator[Listed]:
        async with self._call() as client:
            pages = client.list(prefix, chunk_size=1_000)
        while True:
            # A store may send many short or empty pages for one of these. The client limits each of its requests.
            with self._errors():
                page = await anext(pages, None)
            if page is None:
                return
            for entry in page:
                yield Listed(entry["path"], entry["size"])

    async def delete(self, key: str) -> None:
        async with self._call() as client:
            try:
                await client.delete_async(key)
            except FileNotFoundError as error:
                if not _means_missing_key(error):
                    raise

    @asynccontextmanager
    async def _call(self) -> AsyncIterator[_Client]:
        with self._errors():
            async with asyncio.timeout(self._config.request_timeout_ms / 1000):
                async with self._preparing:
                    if self._client is None or self._has_failed:
                        self._has_failed = False
                        await asyncio.to_thread(self._prepare)
                assert self._client is not None
                yield self._client

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except TimeoutError:
            raise BucketError(f"no answer within {self._config.request_timeout_ms} ms") from None
        except BucketError:
            raise
        except Exception as error:  # noqa: BLE001 - obstore's errors have no common base
            self._has_failed = True
            raise BucketError(self._reason(error)) from None  # a traceback must not show the original either

    def _prepare(self) -> None:
        """Creates the client, or replaces it if its options have changed."""
        options = self._read_options()
        if options != self._options or self._client is None:
            self._options = options
            self._client = None
            self._client = _CLIENTS[self._url.scheme](self._url.name, prefix=self._url.path or None, **options)

    def _read_options(self) -> dict[str, Any]:
        config = self._config
        scheme = self._url.scheme
        options: dict[str, Any] = {}
        client: dict[str, Any] = {"timeout": timedelta(milliseconds=config.request_timeout_ms)}
        if config.credentials is not None:
            options.update(_read_keys(config.credentials))
        if config.truststore is not None:
            client["root_certificate"] = read_text(config.truststore, KafkaConfigurationError).encode()
        endpoint = config.endpoint or _endpoint_in_environment(scheme)
        is_exposed = endpoint.startswith("http:") and urlsplit(endpoint).hostname not in _LOOPBACK
        if is_exposed and not config.allows_http:
            raise ValueError(f"the endpoint is on another machine, and has no TLS; use https, or set {ALLOW_HTTP}=true")
        client["allow_http"] = endpoint.startswith("http:")
        if endpoint:
            for name in _ENDPOINT_OPTIONS[scheme]:
                options[name] = endpoint
        if scheme == "s3":
            options["unsigned_payload"] = not is_exposed  # signing a body costs more than all the rest of a put
            # obstore 0.12.1 deletes even one key with a bulk request, which Garage 2.2.0 fails for a missing key.
            options["disable_bulk_delete"] = True
            if config.region:
                options["region"] = config.region
        return {"config": options, "client_options": client, "retry_config": _RETRIES}

    def _reason(self, error: Exception) -> str:
        """Returns a reason for the error that is safe to show.

        obstore's text has the URL and the server's answer, and both can hold keys. So only parts of it are used.
        """
        text = str(error)
        request = re.search(r"performing [A-Z]+ (?:https?://(?:[^/\s]*@)?(?P<server>[^/?\s]+))?", text)
        if request is None:
            reason = re.sub(r"\?\S+", "", text.partition("\n")[0])
            for name, value in (*os.environ.items(), *self._options.get("config", {}).items()):
                if _SECRET_NAME.match(name) and value:
                    reason = reason.replace(str(value).strip(), "[hidden]")
            return reason[:250]
        server = request["server"] or "the server"
        if server.startswith(_ROLE_SERVERS):
            return "no keys are set, and this machine has no role; see remote.log.storage.credentials.location"
        if self._url.scheme == "s3" and (wrong_region := _WRONG_REGION.search(text)):
            assert self._client is not None
            default_region = os.getenv("AWS_REGION") or os.getenv("AWS_DEFAULT_REGION") or "us-east-1"
            region = self._client.config.get("region", default_region)
            advice = f" to {wrong_region['expected']}" if wrong_region["expected"] else ""
            if wrong_region["expected"] != region:  # Garage names its region in every error
                return f"{server} says that the bucket is not in the region {region}; set {_REGION_SETTING}{advice}"
        if status := _status(text):
            match = re.search(r"<Code>([A-Za-z]{1,40})<", text)
            code = match[1] if match else ""
            lacks_checksum = status == "400" and re.search("Object Lock|Content-MD5", text, re.IGNORECASE)
            hint = _OBJECT_LOCK_HINT if lacks_checksum else _HINTS.get(status, "")
            return f"{server} has answered {status} {code}".rstrip() + hint
        if flaw := re.search(r"InvalidCertificate\(\s*(\w+)", text):
            return f"{server} has no valid certificate: {flaw[1]}; see remote.log.storage.ssl.truststore.location"
        if "TimedOut" in text:
            return f"{server} cannot be reached: no answer in time"
        cause = re.findall(r'(?:message: "|error: "|kind: )([A-Za-z :]+)', text)
        return f"{server} cannot be reached: {cause[-1] if cause else 'no answer'}"


def _read_keys(path: str) -> dict[str, str]:
    """Reads a file of credentials, and returns them as options of obstore."""
    pairs = []
    for _, key, value in parse_settings(read_text(path, KafkaConfigurationError)):
        if value and (name := _KEY_NAME.fullmatch(key)):
            quoted = _QUOTED.fullmatch(value)
            pairs.append((name[1].lower(), quoted[2] if quoted else value))
    keys = dict(pairs)
    if not keys or len(keys) != len(pairs):
        raise ValueError(f"{path} must have one set of keys, in lines like AWS_ACCESS_KEY_ID=...")
    keys.pop("aws_credential_expiration", None)  # `aws configure export-credentials` writes it, and obstore refuses it
    return keys


def _endpoint_in_environment(scheme: str) -> str:
    for variable in _ENDPOINT_VARIABLES.get(scheme, ()):
        if endpoint := os.getenv(variable):
            return endpoint
    return ""


def _status(text: str) -> str:
    """Returns the HTTP status in the text of an error, or "" if it has none."""
    match = re.search(r"status code: (\d{3})", text)
    return match[1] if match else ""


def _means_missing_key(error: FileNotFoundError) -> bool:
    return not re.search("<Code>(NoSuchBucket|ContainerNotFound)<", str(error))
