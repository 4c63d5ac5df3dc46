"""The console reads a typed key as `klamm produce` does."""

from pathlib import Path

import pytest
from klamm.console.records.contents import Contents
from klamm.console.records.settings import ConsoleSettings


@pytest.mark.job("console")
async def test_a_key_needs_no_quotes(tmp_path: Path) -> None:
    (tmp_path / "name.avsc").write_text('"string"')
    path = tmp_path / "console.toml"
    path.write_text('[[schemas]]\ntopics = "*"\nkey = "name.avsc"\nvalue = "name.avsc"')

    contents = Contents(ConsoleSettings.load(path))
    try:
        for typed, data in (("ann", b"\x06ann"), ('"ann"', b"\x06ann"), ("12", b"\x0412")):
            assert await contents.encode("customers", "key", typed) == (data, "name.avsc")
        with pytest.raises(ValueError, match="the value cannot be encoded"):
            await contents.encode("customers", "value", "12")
    finally:
        await contents.close()
