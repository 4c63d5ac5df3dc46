"""What MkDocs calls while it builds the site. The pages are written for GitHub; this adds what only the site has.

`repository_files.py` makes links work that leave docs/.
"""

import os
import re
import tomllib
from pathlib import Path
from typing import Any, Final

from mkdocs.plugins import event_priority
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page
from mkdocs.utils import get_relative_url
from repository_files import FOLDER, RepositoryFiles

ROOT: Final = Path(__file__).resolve().parents[2]
_LOGO: Final = ROOT / "console" / "static" / "icon.svg"
_MERMAID: Final = "assets/javascripts/mermaid.min.js"
_ARROWHEADS: Final = """<script>{
  const initialize = mermaid.initialize;
  const rule = "[id$=arrowhead] path { fill: var(--md-mermaid-edge-color) !important; stroke: none !important; }";
  mermaid.initialize = (config) => initialize({ ...config, themeCSS: config.themeCSS + rule });
}</script>"""
"""The theme does not color the arrowheads of sequence diagrams, which are then invisible in dark mode."""
_NAME_AS_LINK_TEXT: Final = re.compile(r"\[(\w+/[\w-]+\.md)\]\(")
"""Such as `[testing/faults.md](faults.md)`. Readers of the site know a page by its title."""
_LATER_CELL: Final = re.compile(r"(?<=</td>\n)<td>.*")
_LONG_NAME: Final = re.compile(r"<[^>]*>|([\w.,:/]{18,})")  # the first alternative skips tags


def _addresses() -> dict[str, str]:
    path = ROOT / "publication.toml"
    return tomllib.loads(path.read_text(encoding="utf-8")).get("addresses", {}) if path.exists() else {}


_files = RepositoryFiles(ROOT, _addresses().get("repository", ""))


@event_priority(100)
def on_config(config: Any) -> None:
    """Sets the addresses, and completes the navigation."""
    config.nav = _with_generated_pages(config.nav)
    config.site_url = _addresses().get("documentation") or config.site_url
    if _files.address:
        # Not `repo_url`: with it, each visitor's browser would ask GitHub for the number of stars.
        config.extra["social"] = [{"icon": "fontawesome/brands/github", "link": _files.address, "name": "Source code"}]


def _with_generated_pages(nav: Any) -> Any:
    """Makes a section of each overview page, such as reference/sdk.md, and the generated pages that it lists."""
    if isinstance(nav, list):
        return [_with_generated_pages(entry) for entry in nav]
    if isinstance(nav, dict):
        return {title: _with_generated_pages(entry) for title, entry in nav.items()}
    if not _has_generated_pages(nav):
        return nav
    overview = ROOT / "docs" / nav
    listed = re.findall(rf"^[*|] \[.*?\]\(({overview.stem}/[\w-]+\.md)\)", overview.read_text("utf-8"), re.MULTILINE)
    below = [{_title_of(f"reference/{name}"): f"reference/{name}"} for name in dict.fromkeys(listed)]
    return {_title_of(nav): [{"Overview": nav}, *below]}


def _has_generated_pages(name: str) -> bool:
    return name.startswith("reference/") and (ROOT / "docs" / name.removesuffix(".md")).is_dir()


def _title_of(name: str) -> str:
    """Returns the first heading of a page; for a missing one its name, and MkDocs then reports the link."""
    page = ROOT / "docs" / name
    heading = page.exists() and re.search(r"^# (.+)", page.read_text(encoding="utf-8"), re.MULTILINE)
    return heading[1].strip("`") if heading else name


def on_files(files: Files, config: Any) -> None:
    """Adds the files outside of docs/ that the site shows, and the script for diagrams."""
    written = [f"docs/{page.src_uri}" for page in files.documentation_pages()]
    for name, content in _files.shown_for(written).items():
        files.append(File.generated(config, name, content=content, inclusion=InclusionLevel.NOT_IN_NAV))
    files.append(File.generated(config, config.theme["logo"], abs_src_path=str(_LOGO)))
    script = os.environ.get("MERMAID_SCRIPT")
    if script and Path(script).exists():
        files.append(File.generated(config, _MERMAID, abs_src_path=str(Path(script).resolve())))


def on_page_markdown(markdown: str, page: Page, **_: Any) -> str:
    """Weighs the page for the search, and points its links at the site's files."""
    name = page.file.src_uri
    if markdown.startswith("<!-- generated"):
        page.meta["search"] = {"boost": 0.5}  # a guide is the better first result
        return markdown
    if name in ("use/consumers.md", "use/queues.md"):
        page.meta["search"] = {"boost": 2}  # each explains what several other pages have headings about
    if name == "contributing/access-by-request.md":
        page.meta["hide"] = ["toc"]  # its tables need the width
    if page.title == "Overview":
        page.meta["title"] = _title_of(name)
    if name.startswith(FOLDER):
        page.meta["search"] = {"exclude": not _files.is_always_shown(name.removeprefix(FOLDER)), "boost": 0.05}
        if not (ROOT / name.removeprefix(FOLDER)).exists():
            page.meta["hide"] = ["toc"]  # source code has no headings, and needs the width
        return markdown
    markdown = _NAME_AS_LINK_TEXT.sub(lambda link: f"[{_title_of(link[1])}](", markdown)
    return _files.with_site_links(markdown, f"docs/{name}")


def on_page_content(html: str, page: Page, files: Files, **_: Any) -> str:
    """Adds the site's own copy of Mermaid to a page that has diagrams.

    The theme would load Mermaid from unpkg.com. A site that is built without the script shows a diagram's text.
    """
    if 'class="mermaid"' in html and files.get_file_from_path(_MERMAID):
        return f'{html}<script src="{get_relative_url(_MERMAID, page.url)}"></script>{_ARROWHEADS}'
    return html.replace('<pre class="mermaid">', "<pre>")


def on_post_page(html: str, **_: Any) -> str:
    """Says where lines may break. The search index is made before this, and so has the whole names."""
    html = re.sub(r"<code>(?=--[^<]{1,30}</code>)", '<code class="option">', html)
    return _LATER_CELL.sub(lambda cell: _with_line_breaks(cell[0]), html)


def _with_line_breaks(cell: str) -> str:
    """Marks where the text may break.

    A long name may break between its words, and a size such as "(30 s)" does not break.
    """
    cell = cell.replace("\\|", "|")  # GitHub needs this backslash even in code
    cell = re.sub(r"(?<=</code> )\((\d+) (\w+)\)", r"(\1&nbsp;\2)", cell)
    return _LONG_NAME.sub(lambda name: re.sub(r"(?<=\w[._,])(?=[A-Za-z])", "<wbr>", name[1] or "") or name[0], cell)
