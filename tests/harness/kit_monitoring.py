"""Reads the metrics and the console of the test kit's cluster."""

import urllib.request

from harness.console_browser import browser
from harness.waiting import WAIT_S
from klamm.console.records.contents import Contents
from klamm.console.records.masks import Mask
from klamm.console.records.settings import ConsoleSettings
from klamm.console.visitors import Visitors
from klamm.testing import Kit


def metric(klamm: Kit, name: str) -> list[str]:
    """Returns the lines of this metric from all nodes."""
    lines = []
    for url in klamm.cluster.metrics_urls:
        request = urllib.request.Request(url, headers=klamm.cluster.metrics_headers)
        with urllib.request.urlopen(request, timeout=WAIT_S) as response:
            lines += response.read().decode().splitlines()
    return [line for line in lines if line.startswith(name + "{")]


async def console_pages(klamm: Kit, *paths: str) -> list[str]:
    """Returns the HTML of these pages. The console masks the field `to` in the topic `mails`."""
    contents = Contents(ConsoleSettings(masks=(Mask("mails", value=frozenset({"to"})),)))
    visitors = Visitors({"bootstrap_servers": klamm.grpc_bootstrap_servers}, None, with_login=False, contents=contents)
    async with browser(visitors) as client:
        try:
            await client.get(f"/?token={visitors.token}")
            return [(await client.get(path)).text for path in paths]
        finally:
            await visitors.close()
