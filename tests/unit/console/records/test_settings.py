"""The settings file of the console. A setting that is misspelled must not hide less than was meant."""

from pathlib import Path

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from harness.samples import sample
from klamm.console.records.masks import ALL, Mask
from klamm.console.records.settings import ConsoleSettings, ConsoleSettingsError
from klamm.schemas.registry_client import RegistrySettings


def load(folder: Path, text: str) -> ConsoleSettings:
    (folder / "console.toml").write_text(text)
    return ConsoleSettings.load(folder / "console.toml")


def descriptors(message: str) -> bytes:
    files = FileDescriptorSet()
    files.file.add(name="shop.proto", package="shop").message_type.add(name=message)
    return files.SerializeToString()


def test_everything(tmp_path: Path) -> None:
    (tmp_path / "password").write_text("secret\n")
    (tmp_path / "order.avsc").write_text('"string"')
    (tmp_path / "shop.desc").write_bytes(descriptors("Key"))
    settings = load(
        tmp_path,
        """
        [registry]
        url = "https://registry.example.org"
        user = "console"
        password_file = "password"

        [[schemas]]
        topics = "orders-*"
        value = "order.avsc"
        key = "shop.desc"
        key_message = "shop.Key"

        [[masks]]
        topics = "customers"
        value = ["Email", "card.number"]
        headers = "*"
        """,
    )
    assert settings.registry == RegistrySettings(url="https://registry.example.org", user="console", password="secret")
    schemas = settings.schemas_of("orders-eu")
    assert schemas.value is not None and (schemas.value.schema.type, schemas.value.schema.text) == ("AVRO", '"string"')
    assert schemas.key is not None and (schemas.key.schema.type, schemas.key.message) == ("PROTOBUF", "shop.Key")
    assert settings.schemas_of("letters").value is None
    assert settings.masks == (Mask("customers", value=frozenset(["email", "card.number"]), headers=frozenset([ALL])),)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("mask = 1", "no setting 'mask'"),
        ('[[masks]]\ntopics = "x"\nvalues = ["email"]', "no setting 'values'"),
        ('[[masks]]\ntopics = "x"', "needs 'value', 'key' or 'headers'"),
        ('[[masks]]\ntopics = "x"\nvalue = "email"', "a list of fields"),
        ('[[masks]]\nvalue = ["email"]', "needs 'topics'"),
        ('[masks]\ntopics = "x"', r"write \[\[masks\]\]"),
        ('[registry]\nurl = "file:///etc/passwd"', "must look like http"),
        ('[[schemas]]\ntopics = "x"\nvalue = "x.proto"', "descriptors of protoc"),
        ('[[schemas]]\ntopics = "x"\nvalue = "missing.avsc"', "missing.avsc"),
        ('[[schemas]]\ntopics = "x"', "a file"),
        ('[[schemas]]\ntopics = "x"\nvalue = "shop.desc"\nvalue_message = "shop.Kay"', "has no message shop.Kay"),
        ('[[schemas]]\ntopics = "x"\nvalue = "text.desc"\nvalue_message = "shop.Key"', "write it with protoc"),
        ("[", "console.toml"),
    ],
)
def test_mistakes(tmp_path: Path, text: str, reason: str) -> None:
    (tmp_path / "shop.desc").write_bytes(descriptors("Key"))
    (tmp_path / "text.desc").write_text("message Key {}")
    with pytest.raises(ConsoleSettingsError, match=reason):
        load(tmp_path, text)


def test_the_example_in_the_documentation(tmp_path: Path) -> None:
    (tmp_path / "registry.password").write_bytes(b"\xef\xbb\xbfsecret\r\n")
    (tmp_path / "order.avsc").touch()
    (tmp_path / "payment.desc").write_bytes(descriptors("Payment"))
    settings = load(tmp_path, sample("console-settings"))
    assert settings.registry.password == "secret" and len(settings.schemas) == 2
    assert settings.masks[0].key == frozenset([ALL])


@pytest.mark.parametrize(
    ("topics", "advice"),
    [
        ("customers, orders", "an entry for each"),
        ("customers|orders", "an entry for each"),
        ("{customers,orders}", "an entry for each"),
        ("^customers.*", r"customers\*"),
        ("customers[0-9]+", r"customers\*"),
        ("customers[", r"customers\*"),
        ("customers ", r"customers\*"),
    ],
)
@pytest.mark.parametrize("entry", ['[[masks]]\nvalue = "*"', '[[schemas]]\nvalue = "a.avsc"'])
def test_a_pattern_that_no_topic_can_fit_is_refused(tmp_path: Path, entry: str, topics: str, advice: str) -> None:
    (tmp_path / "a.avsc").write_text('"string"')
    with pytest.raises(ConsoleSettingsError, match=advice):
        load(tmp_path, f'{entry}\ntopics = "{topics}"')


@pytest.mark.parametrize(
    ("field", "spelling"),
    [
        ("$.email", '["email"]'),
        ("$..email", '["email"]'),
        (".email", '["email"]'),
        ("**.email", '["email"]'),
        (" email", '["email"]'),
        ("^email$", '["email"]'),
        ("card.*", '["card"]'),
        ("contacts[].phone", '["contacts.phone"]'),
        ("contacts[*].phone", '["contacts.phone"]'),
        ("contacts.[0].phone", '["contacts.phone"]'),
        ("$['card']['number']", '["card.number"]'),
        ("card[number]", '["card.number"]'),
        ("/card/number", '["card.number"]'),
        ("email, phone", '["email", "phone"]'),
        ("email|phone", '["email", "phone"]'),
        ("*_token", "the whole name"),
    ],
)
@pytest.mark.parametrize("part", ["value", "headers"])
def test_a_field_in_another_notation_is_refused(tmp_path: Path, part: str, field: str, spelling: str) -> None:
    with pytest.raises(ConsoleSettingsError) as refusal:
        load(tmp_path, f'[[masks]]\ntopics = "x"\n{part} = ["{field}"]')
    assert repr(field) in str(refusal.value) and spelling in str(refusal.value)


def test_unusual_names_can_be_masked(tmp_path: Path) -> None:
    fields = """['first name', '$ref', 'a/b', 'card.[shop.number]', 'form."Tags[]"', "'a, b'", '*']"""
    (mask,) = load(tmp_path, f'[[masks]]\ntopics = "shop.[!x][0-9]?*"\nvalue = {fields}').masks
    assert mask.value == {"first name", "$ref", "a/b", "card.[shop.number]", "form.tags[]", "a, b", ALL}
