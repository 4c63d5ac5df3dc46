"""Escapes the characters with which other people's text could control a terminal, or forge a line."""


def printable(text: str, *, keep: str = "") -> str:
    """Returns the text with Python's escape for each character that is not printable, except those in `keep`."""
    if text.isprintable():
        return text
    return "".join(
        character if character.isprintable() or character in keep else ascii(character)[1:-1] for character in text
    )
