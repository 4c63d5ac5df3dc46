"""Every reader of users' text files gets the same content as an editor on Windows saves it, and in other encodings."""

import argparse
import asyncio
import io
import time
from pathlib import Path

import pytest
from klamm.broker.bucket.cloud_store import _read_keys
from klamm.broker.security.sasl.key_set import KeySet, read_url
from klamm.cli import configs, partitions, profile_files, schemas, users
from klamm.client.environment import registry_url_in
from klamm.client.errors import KafkaError
from klamm.client.network.login import _oauth_token
from klamm.client.security import settings_in_file
from klamm.console.records.file_schemas import load_schema
from klamm.console.records.settings import ConsoleSettings, ConsoleSettingsError
from klamm.controller import first_users
from klamm.deploy.image.tools.configs import _changes
from klamm.deploy.machine.errors import DeployError
from klamm.kafka_client import client_settings
from klamm.kafka_client.bearer_token import bearer_token
from klamm.node.monitoring.metrics_access import MetricsAccess
from klamm.node.settings import config_file, jaas_keys, providers
from klamm.registry.password_file import PasswordFile
from klamm.schemas.registry_login import with_login
from klamm.schemas.sources import SourceOptions, read_source, schema_of
from klamm.transport.tls.authority import CertificateAuthority
from klamm.transport.tls.certificates import Certificates, TlsFiles
from klamm.transport.tls.trust import trusting_context

PROPERTIES = "first=Müller\nsecond=a\\\n  b\n"
PASSWORD = "Müller \nignored\n"
TOKEN = "e30.e30.c2ln\n"
MODULE = 'org.apache.kafka.common.security.plain.PlainLoginModule required\nuser_ann="Müller";'
AVRO = '{"type": "string",\n"doc": "Müller"}\n'
PROTO = 'syntax = "proto3";\n// Müller\n'
PLAN = '{"partitions": [\n{"topic": "orders", "partition": 0, "replicas": [1]}]}\n'
REGISTRY = "https://registry.test"
ERRORS = (ValueError, KafkaError, DeployError, ConsoleSettingsError)

READERS = {}


def reader(name, content):
    """Registers a function that reads a file with this name and content. It gets the path, and pytest's monkeypatch."""

    def register(read):
        READERS[read.__name__] = (name, content, read)
        return read

    return register


def beside(file, name, text):
    other = file.with_name(name)
    other.write_text(text, encoding="utf-8")
    return other


@reader("server.properties", PROPERTIES)
def node_settings(file, patch):
    return config_file.read_properties(file)


@reader("secrets.properties", PROPERTIES)
def file_provider(file, patch):
    return providers._from_file(str(file), "first", {})


@reader("secret", PASSWORD)
def directory_provider(file, patch):
    return providers._from_directory(str(file.parent), file.name, {})


@reader("client.properties", PROPERTIES)
def java_client_settings(file, patch):
    return client_settings.read_properties(file)


@reader("changes.properties", PROPERTIES)
def settings_of_configs_alter(file, patch):
    return configs._read_settings(file)


@reader("changes.properties", PROPERTIES)
def settings_of_kafka_configs(file, patch):
    return _changes(argparse.Namespace(add_config=[], delete_config=[], add_config_file=file))


@reader("jaas.conf", f"KafkaServer {{\n{MODULE}\n}};\n")
def jaas_file_of_a_node(file, patch):
    settings = {jaas_keys.JAAS_FILE: str(file)}
    jaas_keys.read_jaas_file(settings, ["SASL"], [])
    return settings


@reader("jaas.conf", f"KafkaClient {{\n{MODULE}\n}};\n")
def jaas_file_of_a_client(file, patch):
    patch.setenv("KAFKA_OPTS", f"-Djava.security.auth.login.config={file}")
    return client_settings.ClientSettings((), {})._login_modules()


@reader("users", "ann: Müller,admin\n")
def users_of_the_registry(file, patch):
    jaas = beside(file, "jaas.conf", f'Registry {{ jetty.PropertyFileLoginModule required file="{file}"; }};')
    passwords = PasswordFile(str(jaas), "Registry", ["admin"])
    if passwords.remarks:
        raise ValueError(passwords.remarks[0])
    return passwords.accepts("ann", "Müller") and passwords.with_role


@reader("client.properties", "sasl.plain.username=Müller\nsasl.plain.password=secret\n")
def sdk_settings(file, patch):
    patch.setenv("KLAMM_CLIENT_CONFIG", str(file))
    return settings_in_file()


@reader("client.properties", f"registry_url={REGISTRY}\n")
def registry_of_a_profile(file, patch):
    return registry_url_in(file)


@reader("shop.properties", "bootstrap.servers=shop.test:9192\n")
def profile(file, patch):
    patch.setenv("KLAMM_PROFILE_FOLDER", str(file.parent))
    return profile_files.load_profile("shop")


@reader("current", "shop\n")
def current_profile(file, patch):
    patch.setenv("KLAMM_PROFILE_FOLDER", str(file.parent))
    patch.delenv("KLAMM_PROFILE", raising=False)
    return profile_files.current_profile()


@reader("keys", "export AWS_ACCESS_KEY_ID=id\naws_secret_access_key = 'Müller'\n")
def keys_of_a_bucket(file, patch):
    return _read_keys(str(file))


@reader("password", PASSWORD)
def password_of_a_command(file, patch):
    return users.given_password("ann", file)


@reader("standard input", PASSWORD)
def piped_password_of_a_command(file, patch):
    patch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(file.read_bytes())))
    return users.given_password("ann", None)


@reader("password", PASSWORD)
def password_of_a_first_user(file, patch):
    return first_users._password("ann", str(file))


@reader("standard input", PASSWORD)
def piped_password_of_a_first_user(file, patch):
    patch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(file.read_bytes())))
    return first_users._password("ann", "")


@reader("password", PASSWORD)
def password_of_the_sdk(file, patch):
    patch.setenv("KLAMM_CLIENT_CONFIG", str(beside(file, "client.properties", "sasl.password.file=password")))
    return settings_in_file()["sasl_plain_password"]


@reader("password", PASSWORD)
def password_of_the_console(file, patch):
    text = f'[registry]\nurl = "{REGISTRY}"\nuser = "ann"\npassword_file = "password"'
    return ConsoleSettings.load(beside(file, "console.toml", text)).registry.password


@reader("console.toml", f'[registry]\nurl = "{REGISTRY}"\nuser = "Müller"\n')
def settings_of_the_console(file, patch):
    return ConsoleSettings.load(file).registry


@reader("order.avsc", AVRO)
def schema_of_the_console(file, patch):
    return load_schema(file, "")


@reader("token", TOKEN)
def token_of_the_sdk(file, patch):
    return _oauth_token(str(file))


@reader("token", TOKEN)
def token_of_a_java_client(file, patch):
    return bearer_token({"sasl.oauthbearer.token.endpoint.url": file.as_uri()}, {})


@reader("token", TOKEN)
def token_for_the_registry(file, patch):
    return with_login(REGISTRY, REGISTRY, {"sasl_oauth_token_provider": str(file)}).token


@reader("token", TOKEN)
def token_for_metrics(file, patch):
    access = MetricsAccess(token_file=file)
    is_allowed = access.allows(TOKEN.strip().encode(), None)
    if reason := access.why_unreadable():
        raise ValueError(reason)
    return is_allowed


@reader("plan.json", PLAN)
def plan_of_a_reassignment(file, patch):
    return partitions._read_plan(file)[0]


@reader("order.avsc", AVRO)
def schema_of_a_command(file, patch):
    return read_source(str(file), SourceOptions())


@reader("money.proto", PROTO)
def imported_schema(file, patch):
    order = beside(file, "order.proto", 'syntax = "proto3";\nimport "money.proto";')
    return read_source(str(order), SourceOptions()).imports


@reader("order.avsc", AVRO)
def schema_of_a_program(file, patch):
    return schema_of(file)


@reader("export.json", AVRO)
def export_of_a_registry(file, patch):
    return schemas._export_text(file)


@reader("standard input", AVRO)
def piped_export_of_a_registry(file, patch):
    patch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(file.read_bytes())))
    return schemas._export_text(Path("-"))


def saved_forms(content):
    """Returns the content with a byte order mark, with CRLF, and with both."""
    with_crlf = content.replace("\n", "\r\n")
    return [content.encode("utf-8-sig"), with_crlf.encode(), with_crlf.encode("utf-8-sig")]


def assert_reads_all_forms_alike(file, content, read):
    file.write_bytes(content.encode())
    expected = read()
    assert expected
    for data in saved_forms(content):
        file.write_bytes(data)
        assert read() == expected


@pytest.mark.parametrize(("name", "content", "read"), READERS.values(), ids=READERS)
def test_a_byte_order_mark_and_crlf_change_nothing(tmp_path, monkeypatch, name, content, read):
    file = tmp_path / name
    assert_reads_all_forms_alike(file, content, lambda: read(file, monkeypatch))


@pytest.mark.parametrize(("name", "content", "read"), READERS.values(), ids=READERS)
def test_another_encoding_is_refused_with_the_name_of_the_file(tmp_path, monkeypatch, name, content, read):
    file = tmp_path / name
    for data in (content.encode("utf-16"), f"ü{content}".encode("latin-1")):
        file.write_bytes(data)
        with pytest.raises(ERRORS, match=f"{name} is not text in UTF-8"):
            read(file, monkeypatch)


def test_all_readers_of_a_password_agree(tmp_path, monkeypatch):
    file = tmp_path / "password"
    file.write_bytes(saved_forms(PASSWORD)[-1])
    readers = [read for name, (_, _, read) in READERS.items() if "password_of" in name]
    assert {read(file, monkeypatch) for read in readers} == {"Müller "}


def test_certificates_may_have_a_byte_order_mark_and_crlf(tmp_path):
    authority = CertificateAuthority.create("ca", time.time())
    file = tmp_path / "node.pem"
    trusted = authority.certificate.decode()
    assert_reads_all_forms_alike(file, trusted, lambda: trusting_context(ca_file=file).get_ca_certs())

    def read_stores():
        stores = Certificates(TlsFiles(key_store=[file], trust_store=[file])).current
        parts = (stores.key_store.private_key, stores.key_store.certificate_chain, stores.trust_store.certificates)
        return [part.splitlines() for part in parts]

    assert_reads_all_forms_alike(file, authority.key_store.decode(), read_stores)


def test_signing_keys_may_have_a_byte_order_mark_and_crlf(tmp_path):
    file = tmp_path / "keys.json"

    def has_keys():
        return not asyncio.run(KeySet(file.as_uri(), 60, read_url).why_empty())

    assert_reads_all_forms_alike(file, '{"keys": [\n{"kty": "RSA"}]}\n', has_keys)
