"""Links that leave docs/, such as `../CHANGELOG.md`.

They lead to the repository if its address is known. If not, the site gets a page for each such file. The examples
and the changelog are always pages of the site. All paths here are relative to the root of the repository.
"""

import posixpath
import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

FOLDER: Final = "repository/"
"""Of the site, for these files."""
_ALWAYS_SHOWN: Final = ("examples/README.md", "CHANGELOG.md")
_PICTURES: Final = (".gif", ".png", ".svg", ".webp")
_LANGUAGES: Final = {".py": "python", ".proto": "protobuf", ".sh": "shell", ".toml": "toml", ".yaml": "yaml"}
# Code is matched too, so that nothing in it is taken for a link.
_CODE_OR_LINK: Final = re.compile(
    r"^ *(`{3,}).*?^ *\1$|`[^`\n]+`|\]\((?![a-z]+:)(?P<path>[^)#\s]+)(?P<anchor>#[^)]*)?\)", re.DOTALL | re.MULTILINE
)


@dataclass(frozen=True)
class RepositoryFiles:
    """The files in `root`. `address` is that of the repository on GitHub, or empty."""

    root: Path
    address: str

    def is_always_shown(self, path: str) -> bool:
        """Returns True for what is a part of the documentation, although it is not in docs/."""
        return path in _ALWAYS_SHOWN or path.startswith("examples/")

    def shown_for(self, pages: Iterable[str]) -> dict[str, str | bytes]:
        """Returns the content of the files that the site needs beside these pages, by their names in the site."""
        waiting = [path for path in _ALWAYS_SHOWN if (self.root / path).exists()]
        waiting += [target for page in pages for target in self._targets(page)]
        shown: dict[str, str | bytes] = {}
        while waiting:
            path = waiting.pop()
            if _is_in_site(path) or self._is_remote(path) or self._site_name(path) in shown:
                continue
            if path.endswith(_PICTURES):
                shown[self._site_name(path)] = (self.root / path).read_bytes()
            else:
                shown[self._site_name(path)] = self.with_site_links(self._markdown(path), path)
                waiting += self._targets(path)
        return shown

    def with_site_links(self, markdown: str, page: str) -> str:
        """Rewrites the links of a page. One to a missing file stays as it is, for MkDocs to report."""

        def rewritten(link: re.Match[str]) -> str:
            target = self._target(link, page)
            if target is None:
                return link[0]
            if self._is_remote(target):
                return f"]({self.address.rstrip('/')}/blob/HEAD/{target}{link['anchor'] or ''})"
            anchor = link["anchor"] if link["anchor"] and target.endswith(".md") else ""
            return f"]({posixpath.relpath(self._site_name(target), posixpath.dirname(self._site_name(page)))}{anchor})"

        return _CODE_OR_LINK.sub(rewritten, markdown)

    def _is_remote(self, path: str) -> bool:
        return bool(self.address) and not (_is_in_site(path) or self.is_always_shown(path) or path.endswith(_PICTURES))

    def _site_name(self, path: str) -> str:
        if _is_in_site(path):
            return path.removeprefix("docs/")
        name = re.sub(r"(^|/)\.", r"\1dot-", path)  # web servers hide such files
        return FOLDER + (name if name.endswith((".md", *_PICTURES)) else f"{name}.md")

    def _target(self, link: re.Match[str], page: str) -> str | None:
        if link["path"] is None:
            return None
        path = posixpath.normpath(posixpath.join(posixpath.dirname(page), link["path"]))
        if path.startswith(("..", "/")) or not (self.root / path).exists():
            return None
        readme = posixpath.normpath(f"{path}/{'index.md' if path == 'docs' else 'README.md'}")
        return readme if (self.root / readme).exists() else path

    def _targets(self, page: str) -> list[str]:
        links = _CODE_OR_LINK.finditer(self._markdown(page))
        return [target for link in links if (target := self._target(link, page))]

    def _markdown(self, path: str) -> str:
        file = self.root / path
        if file.is_dir():
            names = sorted(entry.name for entry in file.iterdir() if not entry.name.startswith((".", "__")))
            return f"# `{path}/`\n\n" + "".join(f"* [`{name}`]({file.name}/{name})\n" for name in names)
        text = file.read_text(encoding="utf-8")
        if file.suffix == ".md":
            return text
        return f"# `{path}`\n\n`````{_LANGUAGES.get(file.suffix, 'text')}\n{text.rstrip()}\n`````\n"


def _is_in_site(path: str) -> bool:
    """Returns True for the files that MkDocs takes from docs/; `exclude_docs` in mkdocs.yml names the others."""
    return path.startswith("docs/") and not path.endswith(".py")
