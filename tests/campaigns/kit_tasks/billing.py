"""The tested service writes an invoice for each order. `python -m campaigns.kit_tasks.billing LIBRARY` runs it."""

import json
import sys
import threading
from contextlib import closing
from dataclasses import dataclass, field

from campaigns.kit_tasks.libraries import Writer, reader, writer


@dataclass
class Billing:
    library: str
    idempotent: bool = True
    stop: threading.Event = field(default_factory=threading.Event)

    def run(self) -> None:
        """Works until `stop` is set. A commit that fails is tried again after the next poll."""
        with closing(writer(self.library, idempotent=self.idempotent)) as out, closing(reader(self.library)) as orders:
            must_commit = False
            while not self.stop.is_set():
                for order in orders.poll():
                    _bill(order, out)
                    must_commit = True
                try:
                    if must_commit:
                        orders.commit()
                    must_commit = False
                except Exception as error:  # noqa: BLE001  # each library has its own
                    print(f"the commit failed: {error!r}")


def _bill(order: bytes, out: Writer) -> None:
    try:
        out.send("invoices", json.dumps({"order": json.loads(order)["id"]}).encode())
    except Exception as error:  # noqa: BLE001
        print(f"no invoice for {order!r}: {error!r}")
        out.send("dead-letters", order)


if __name__ == "__main__":
    Billing(sys.argv[1]).run()
