"""Registry, which connects typed producers and consumers to a schema registry."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final, override

from ...client.environment import REGISTRY_VARIABLE, registry_in_variable, registry_url_in
from ...client.network.fixture_guard import FixtureGuard
from ...client.security import FILE_VARIABLE
from ...client.serialization.conversion import Conversion
from ...client.serialization.models.model import Model
from ...client.serialization.registry import SchemaSource, registry_error
from ...proto.errors import KafkaConfigurationError
from ..model_schema import schema_of_model
from ..registry_client import RegistryClient, RegistryError, is_private, parse_urls, path_of
from ..registry_login import with_login
from ..resolver import Resolver, StraySchemaError, get_version
from ..rules import warn_reader
from ..schema import InvalidSchemaError, Schema, SchemaType
from ..sources import LATEST, schema_of
from ..subjects import Draft, check_latest_rules, register, register_model, writable_schema
from ..wire_format import Part, SchemaId, frame, subject_of
from .codecs import Decode, Encode, check_format, decoder, encoder
from .reader import Reader

_LOGIN_ADVICE: Final = "give the Registry a user and a password, or a token"


class Registry:
    """A schema registry for `value_type` and `key_type`: Klamm's, or another with Confluent's API.

    Any number of clients may share it. It keeps no connection open, so it needs no closing.

    Example:

        from klamm.client import Producer
        from klamm.schemas import Registry
        from pydantic import BaseModel

        class Payment(BaseModel):
            cents: int

        with Producer(value_type=Payment, registry=Registry()) as producer:
            producer.send("payments", Payment(cents=250))
    """

    def __init__(
        self,
        url: str | None = None,
        *,
        user: str | None = None,
        password: str | None = None,
        token: str | Callable[[], str] | None = None,
        ssl_cafile: str | os.PathLike[str] | None = None,
        ssl_certfile: str | os.PathLike[str] | None = None,
        ssl_keyfile: str | os.PathLike[str] | None = None,
        ssl_password: str | None = None,
        request_timeout_ms: float = 10_000,
    ) -> None:
        """Creates a client for a registry.

        The registry that the file in KLAMM_CLIENT_CONFIG names gets the login of that file, unless you give one.

        :param url: one URL, or those of several instances with commas between them. None: the one in that file, or
            else KLAMM_REGISTRY_URL
        :param user: the name for HTTP's Basic login
        :param password: the password of that user
        :param token: a bearer token, or a function that returns the current one
        :param ssl_cafile: the certificate authorities to trust, instead of the system's
        :param ssl_certfile: a certificate to log in with
        :param ssl_keyfile: its key, if that is not in the same file
        :param ssl_password: the password of that key
        :param request_timeout_ms: how long to wait for each instance, in milliseconds
        :raises KafkaConfigurationError: an argument is not valid, or the login would cross the network unencrypted
        """
        if (user is None) != (password is None) or (user is not None and token is not None):
            raise KafkaConfigurationError("Registry: pass either both user and password, or a token")
        if ssl_certfile is None and (ssl_keyfile or ssl_password):
            raise KafkaConfigurationError("Registry: ssl_keyfile and ssl_password require ssl_certfile")
        if not request_timeout_ms > 0:
            raise KafkaConfigurationError("Registry: request_timeout_ms must be more than 0")
        self._token = token
        self._settings: dict[str, Any] = {"timeout_s": request_timeout_ms / 1000}
        if user is not None:
            self._settings.update(user=user, password=password, token="", login_advice="")
        if ssl_cafile is not None:
            self._settings.update(ca_file=ssl_cafile, adds_system_cas=False)
        if ssl_certfile is not None:
            self._settings.update(certificate_file=ssl_certfile, key_file=ssl_keyfile, key_password=ssl_password)
        with _configuration_errors("Registry"):
            profile = os.environ.get(FILE_VARIABLE)
            self._profile_url = registry_url_in(Path(profile)) if profile else None
            self._url = url or self._profile_url or registry_in_variable(None) or ""
            if not self._url:
                raise ValueError(f"pass its URL, or set {REGISTRY_VARIABLE}")
            if (user or token) and not all(map(is_private, parse_urls(self._url))):
                raise ValueError("a login is never sent over plain HTTP to another machine; use https")
        self._guard = FixtureGuard(None if url else self._url)
        self._name = self._client(token=None).name

    @override
    def __repr__(self) -> str:
        return f"<Registry: {self._name}>"

    def writer(self, model: Model, part: Part, schema: SchemaSource | None) -> Callable[[str], Encode]:
        """Implements `SchemaRegistry.writer` for the SDK."""
        choice = _schema_choice(model, part, schema)
        if choice is None:
            model.check_writable(with_json_schema=True)
            schema_of_model(model)  # refuses a type without a schema now, and not at the first record
        return partial(self._encoder, model, part, choice)

    def text_writer(self, model: Model, part: Part) -> Callable[[str], Encode]:
        """Implements `SchemaRegistry.text_writer` for the SDK."""
        return partial(self._text_encoder, model, part)

    def rule_check(self, part: Part) -> Callable[[str], str]:
        """Implements `SchemaRegistry.rule_check` for the SDK."""
        return partial(self._rule_refusal, part)

    def reader(self, model: Model, part: Part, schema: SchemaSource | None) -> Conversion:
        """Implements `SchemaRegistry.reader` for the SDK."""
        choice = _schema_choice(model, part, schema)
        if isinstance(choice, Schema) and choice.type is not SchemaType.AVRO:
            raise KafkaConfigurationError(f"{part}_schema: a consumer takes only an Avro schema; leave this one out")
        reader = Reader(model, part, partial(self._decoder, model, choice))
        return Conversion(reader.read, reader.read_async)

    def _encoder(self, model: Model, part: Part, choice: Schema | str | None, topic: str) -> Encode:
        subject = subject_of(topic, part)
        with self._requests() as client, _configuration_errors("Producer"):
            check_latest_rules(client, subject)
            if choice is None:
                schema_id = register_model(client, subject, model)
            elif isinstance(choice, Schema):
                schema_id = register(client, subject, Draft(choice))[-1].id
            else:
                schema_id = get_version(client, subject).id
            # Readers see the registry's form of the schema, in which Protobuf's messages can have other indexes.
            schema = writable_schema(client, schema_id, subject)
        with _configuration_errors(subject):
            encode = encoder(model, schema)
        prefix = frame(schema_id, b"")
        return lambda value: prefix + encode(value)

    def _text_encoder(self, model: Model, part: Part, topic: str) -> Encode:
        if refusal := self._rule_refusal(part, topic):
            raise KafkaConfigurationError(f"Producer: {refusal}")
        return model.checked_encoder()

    def _rule_refusal(self, part: Part, topic: str) -> str:
        with self._requests() as client, _configuration_errors("Producer"):
            try:
                check_latest_rules(client, subject_of(topic, part))
            except InvalidSchemaError as error:
                return str(error)
            except RegistryError as error:
                # Other registries grant permissions by subject, and a program needs none for a part without a schema.
                if error.status != 403:
                    raise
        return ""

    def _decoder(self, model: Model, choice: Schema | str | None, subject: str, schema_id: SchemaId) -> Decode:
        with self._requests() as client:
            try:
                schema = Resolver(client).schema(schema_id, subject)
            except StraySchemaError as error:
                raise LookupError(str(error)) from None  # this makes it a bad record
            if schema.type is SchemaType.JSON:
                _check_json_topic(client, model, subject)
            reader_schema = get_version(client, subject).schema if isinstance(choice, str) else choice
        if reader_schema is not None:  # the rules that upgrade older records belong to the newer version
            warn_reader(subject, reader_schema.rules)
        return decoder(model, schema, reader_schema)

    @contextmanager
    def _requests(self) -> Iterator[RegistryClient]:
        """Yields a new client, which has the current token and certificate, and raises its errors as the SDK's."""
        self._guard.check()
        try:
            token = self._token() if callable(self._token) else self._token
        except Exception as error:  # a user's function can raise anything, and the record is not at fault
            raise registry_error(f"there is no token for {self._name}: {error}", status=0) from error
        try:
            yield self._client(token)
        except RegistryError as error:
            raise registry_error(str(error), error.status) from error

    def _client(self, token: str | None) -> RegistryClient:
        with _configuration_errors("Registry"):
            settings = replace(with_login(self._url, self._profile_url, advice=_LOGIN_ADVICE), **self._settings)
            return RegistryClient(replace(settings, token=token, login_advice="") if token else settings)


def _check_json_topic(client: RegistryClient, model: Model, subject: str) -> None:
    """Refuses a type that cannot be read from JSON, if that is the topic's format and not only of a stray record."""
    try:
        model.check_json()
    except TypeError as error:
        latest = client.find(path_of("subjects", subject, "versions", "latest"))
        if latest and latest.get("schemaType") == SchemaType.JSON.name:
            raise KafkaConfigurationError(f"{subject}: {error}") from error


def _schema_choice(model: Model, part: Part, source: SchemaSource | None) -> Schema | str | None:
    """Returns the schema that an argument such as `value_schema` gives, or else "latest" or None."""
    if source is None:
        return None
    if source == LATEST:
        return LATEST
    with _configuration_errors(f"{part}_schema"):
        if isinstance(source, str) and source.endswith((".avsc", ".json", ".proto")):
            raise ValueError(f"a string is the text of a schema; for a file, pass Path({source!r})")
        schema = schema_of(source)
        check_format(model, schema)
        if schema.type is not SchemaType.PROTOBUF:
            encoder(model, schema)  # refuses an Avro schema that is not valid, and a type that JSON cannot hold
        return schema


@contextmanager
def _configuration_errors(name: str) -> Iterator[None]:
    try:
        yield
    except (ValueError, TypeError, OSError) as error:
        raise KafkaConfigurationError(f"{name}: {error}") from error
