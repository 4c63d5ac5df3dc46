"""Parsing a properties file into typed values, and the errors for a wrong file."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from klamm.cluster.config_key import parse_bool, parse_int
from klamm.deploy.machine.properties import properties_text
from klamm.node.settings.config_errors import ConfigErrors
from klamm.node.settings.node_config import (
    REQUIRED,
    Address,
    ConfigDefinition,
    NodeConfigKey,
    parse_address,
    parse_addresses,
    parse_listeners,
    parse_properties,
    parse_text,
    parse_voters,
)
from klamm.proto.errors import KafkaConfigurationError

NODE_ID = NodeConfigKey("node.id", parse_int(minimum=0, maximum=100), REQUIRED, "the id")
RACK: NodeConfigKey[str | None] = NodeConfigKey("broker.rack", parse_text, None, "the rack")
DEFINITION = ConfigDefinition((NODE_ID, RACK))


def test_comments_blank_lines_and_spaces_do_not_count() -> None:
    text = "\n# a comment\n! another\n node.id = 3 \nurl=a=b\n"
    assert parse_properties(text) == {"node.id": "3", "url": "a=b"}


def test_a_backslash_continues_a_value() -> None:
    assert parse_properties("a=1 \\\n   2\\\n# 3\nb=4\\") == {"a": "1 2# 3", "b": "4"}


@pytest.mark.hole("6-quoted-secret")
def test_no_message_quotes_a_secret() -> None:
    """The lines of a private key without backslashes at their ends, and a password that is too short."""
    key = "-----BEGIN PRIVATE KEY-----\nMIIEvQ==\n-----END PRIVATE KEY-----"
    for text in (f"ssl.keystore.key={key}", key, "ssl.key.password: MIIEvQ==", "ssl.key.password MIIEvQ=="):
        with pytest.raises(KafkaConfigurationError) as refused:
            DEFINITION.resolve(parse_properties(text))
        assert "MIIEvQ" not in str(refused.value)
    password = NodeConfigKey("password", parse_int(minimum=1), 1, "a secret", is_sensitive=True)
    with pytest.raises(KafkaConfigurationError, match=r"^password: must be a whole number of at least 1$"):
        ConfigDefinition((password,)).resolve({"password": "MIIEvQ"})
    url = NodeConfigKey("url", parse_int(minimum=1), 1, "no secret")
    with pytest.raises(KafkaConfigurationError, match=r"^url: must be a whole number of at least 1$"):
        ConfigDefinition((url,)).resolve({"url": "https://ann:MIIEvQ@example.org"})


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (r"a.b=RULE:.*CN[\\s]?=(\\w+)/$1/", r"RULE:.*CN[\s]?=(\w+)/$1/"),
        (r"a.b=PLAINTEXT\://host\:9092", "PLAINTEXT://host:9092"),
        (r"a.b=M\u00fcller\n2", "Müller\n2"),
        ("a.b: 1", "1"),
        ("a.b 1", "1"),
        ("a.b", ""),
        ("a.b=1\r\na.b=1\r\n", "1"),
    ],
)
def test_lines_are_read_as_java_reads_them(text: str, value: str) -> None:
    errors = ConfigErrors()
    assert parse_properties(text, errors) == {"a.b": value}
    assert errors.take_remarks() == ()


@pytest.mark.parametrize(
    ("text", "value", "words"), [("a.b=1\na.b=2", "2", "more than once"), (r"a.b=[\s]", "[s]", "single backslash")]
)
def test_a_line_that_may_surprise_gets_a_remark(text: str, value: str, words: str) -> None:
    errors = ConfigErrors()
    assert parse_properties(text, errors) == {"a.b": value}
    assert [words in remark for remark in errors.take_remarks()] == [True]


@pytest.mark.job("slow")
@given(st.text(max_size=30).map(str.strip))
def test_a_value_that_is_written_is_read_again(value: str) -> None:
    assert parse_properties(properties_text({"a": value, "b": "1"})) == {"a": value, "b": "1"}


def test_values_have_their_types_and_defaults() -> None:
    values = DEFINITION.resolve({"node.id": "7"})
    assert values[NODE_ID] == 7
    assert values[RACK] is None
    assert values.is_given(NODE_ID)
    assert not values.is_given(RACK)


@pytest.mark.parametrize(
    ("properties", "message"),
    [
        ({"node.id": "1", "broker.rak": "a"}, "unknown keys: broker.rak (did you mean 'broker.rack'?)"),
        ({"node.id": "1", "zzz": "a"}, "unknown keys: zzz"),
        ({}, "node.id is required. the id"),
        ({"node.id": "x"}, "node.id=x: must be a whole number of at least 0"),
        ({"node.id": "1_0"}, "node.id=1_0: must be a whole number of at least 0"),
        ({"node.id": "101"}, "node.id=101: must be at most 100"),
        ({"node.id": "-1"}, "node.id=-1: must be at least 0"),
        ({"node.id": "1", "broker.rack": ""}, "broker.rack=: must not be empty"),
    ],
)
def test_a_wrong_value_is_named_with_what_is_wrong(properties: dict[str, str], message: str) -> None:
    with pytest.raises(KafkaConfigurationError) as raised:
        DEFINITION.resolve(properties)
    assert str(raised.value) == message


def test_addresses() -> None:
    assert parse_address("localhost:0") == Address("localhost", 0)
    assert parse_address("[::1]:9092") == Address("::1", 9092)
    assert str(Address("::1", 9092)) == "[::1]:9092"
    assert parse_addresses("a:1, b:2") == (Address("a", 1), Address("b", 2))
    assert parse_listeners("GRPC://127.0.0.1:0") == {"GRPC": Address("127.0.0.1", 0)}
    assert parse_voters("0@a:1,1@a:2,2@a:3") == {0: Address("a", 1), 1: Address("a", 2), 2: Address("a", 3)}
    assert parse_bool("True")
    assert not parse_bool("false")


@pytest.mark.parametrize(
    ("parse", "text"),
    [
        (parse_address, "host"),
        (parse_address, ":1"),
        (parse_address, "host:65536"),
        (parse_address, "host:-1"),
        (parse_address, "::1:9092"),
        (parse_addresses, ""),
        (parse_addresses, "host:0"),
        (parse_listeners, "127.0.0.1:1"),
        (parse_listeners, "A://h:1,a://h:2"),
        (parse_voters, "h:1"),
        (parse_voters, "x@h:1"),
        (parse_voters, "0@h:1,0@h:2,1@h:3"),
        (parse_voters, "0@h:1,1@h:1,2@h:3"),
        (parse_bool, "yes"),
    ],
)
def test_malformed_values_raise_value_error(parse, text: str) -> None:  # type: ignore[no-untyped-def]
    with pytest.raises(ValueError, match=r".+"):
        parse(text)


@pytest.mark.job("slow")
@given(st.text(max_size=200))
def test_any_text_is_read_or_refused(text: str) -> None:
    try:
        DEFINITION.resolve(parse_properties(text))
    except KafkaConfigurationError:
        pass
