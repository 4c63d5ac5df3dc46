"""The readers of text, of passwords, and of plain `key=value` lines."""

import io

import pytest
from klamm.base.text_files import (
    PASSWORD_LENGTH_MAX,
    Setting,
    parse_settings,
    read_password,
    read_password_from,
    read_text,
)


def test_text_loses_its_byte_order_mark_and_carriage_returns(tmp_path):
    file = tmp_path / "names.txt"
    file.write_bytes("Müller\r\n東京\r\n".encode("utf-8-sig"))
    assert read_text(file, ValueError) == "Müller\n東京\n"


@pytest.mark.parametrize("read", [read_text, read_password])
@pytest.mark.parametrize("encoding", ["latin-1", "utf-16"])
def test_another_encoding_is_refused_with_the_name_of_the_file(tmp_path, read, encoding):
    file = tmp_path / "names.txt"
    file.write_bytes("Müller\n".encode(encoding))
    with pytest.raises(ValueError) as raised:
        read(file, ValueError)
    assert str(raised.value) == f"{file} is not text in UTF-8; save it as UTF-8"


def test_each_password_is_one_line_with_its_spaces():
    stream = io.BytesIO(b"\xef\xbb\xbf one \r\ntwo")
    assert [read_password_from(stream, "the input", ValueError) for _ in range(2)] == [" one ", "two"]


def test_the_longest_password_may_have_the_longest_characters():
    password = "🔑" * PASSWORD_LENGTH_MAX
    assert read_password_from(io.BytesIO(f"{password}\r\n".encode("utf-8-sig")), "the input", ValueError) == password


@pytest.mark.parametrize("text", ["", "\nsecond", "x" * (PASSWORD_LENGTH_MAX + 1), "€" * 10_000], ids=len)
def test_an_empty_or_overlong_password_is_refused(text):
    with pytest.raises(ValueError, match="the input needs a line with a password of 1 to 4096 characters"):
        read_password_from(io.BytesIO(text.encode()), "the input", ValueError)


def test_plain_settings_have_no_escapes_and_end_only_at_a_line_feed():
    text = "# a = comment\n\n path = C:\\new=1 \npassword=a\u2028b#c\nalone\n"
    assert parse_settings(text) == [
        Setting(3, "path", "C:\\new=1"),
        Setting(4, "password", "a\u2028b#c"),
        Setting(5, "alone", None),
    ]
