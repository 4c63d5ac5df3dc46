"""Java's login configuration, in a setting and in a file."""

import pytest
from klamm.node.security.jaas import (
    PLAIN_MODULE,
    LoginModule,
    modules_text,
    parse_modules,
    parse_sections,
    plain_module,
    plain_users,
)

FILE = f"""
// for the brokers
KafkaServer {{
  {PLAIN_MODULE} REQUIRED /* user_old="gone" */
    username="broker" password = "a;b}}"
    user_ann-lee='it"s' user_bob=bare.word
    // user_eve="gone"
    "user_cy@example.org"="//\\"\\\\\\101";
  other.Module optional user_dan="not for PLAIN";
}};
Client {{ }};
"""


def test_a_file_has_sections_comments_and_quoted_texts() -> None:
    sections = parse_sections(FILE)
    assert list(sections) == ["KafkaServer", "Client"]
    assert sections["KafkaServer"][0].options["password"] == "a;b}"
    assert plain_users(sections["KafkaServer"]) == {"ann-lee": 'it"s', "bob": "bare.word", "cy@example.org": '//"\\A'}


def test_any_password_survives_being_written() -> None:
    modules = (plain_module({"a b": "\\\"'; \n//", ";": "="}, username="x"), LoginModule("other", {}))
    assert parse_modules(modules_text(modules)) == modules


@pytest.mark.parametrize(
    "text",
    ['M required a="hidden"', 'M a="hidden";', 'M required a="hidden;', "M required hidden;", "M required a=;", ";"],
)
def test_a_mistake_is_refused_without_quoting_the_text(text: str) -> None:
    with pytest.raises(ValueError, match=r"must have the form|without an end") as refused:
        parse_modules(text)
    assert "hidden" not in str(refused.value)
