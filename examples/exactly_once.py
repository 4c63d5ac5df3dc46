"""Reads orders and writes one invoice for each, although one attempt fails halfway.

A transaction holds both the invoices and the consumer's offsets, so either both count or neither does.
"""

import uuid

from klamm.client import Consumer, Producer, TransactionAbortedError

ORDERS, INVOICES = "exactly-once-orders", "exactly-once-invoices"
RUN = uuid.uuid4().hex[:6]  # tells the orders of this run from earlier ones


class PrinterJam(Exception):
    """Stands for anything that can go wrong while a record is processed."""


def consumer_of(topic, group):
    return Consumer(topic, group_id=group)


with Producer() as shop:
    for number in range(1, 4):
        shop.send(ORDERS, f"order {RUN}-{number}".encode(), key=b"Ada")

# Each copy of a service needs its own `transactional_id`, and keeps it when it restarts.
with (
    consumer_of(ORDERS, "exactly-once-billing") as orders,
    Producer(transactional_id="exactly-once-billing-1") as billing,
):
    has_jammed, last_billed = False, ""
    while last_billed != f"order {RUN}-3":  # a service would go on forever
        try:
            with billing.transaction(orders) as transaction:  # commits the invoice and the order's offset together
                order = next(orders).value.decode()
                billing.send(INVOICES, f"invoice for {order}".encode(), key=b"Ada").get()
                if order == f"order {RUN}-2" and not has_jammed:
                    has_jammed = True
                    raise PrinterJam(f"the invoice for {order} is in the log, but its transaction fails")
        except (PrinterJam, TransactionAbortedError) as error:
            print(f"aborted: {error}")  # the consumer goes back, and reads the order again
        else:
            if transaction.committed:  # not if a rebalance came between
                last_billed = order

with consumer_of(INVOICES, "exactly-once-accounting") as invoices:
    for invoice in invoices:
        print(f"offset {invoice.offset}: {invoice.value.decode()}")  # the gaps: the aborted invoice, and end markers
        if invoice.value.decode().endswith(f"{RUN}-3"):
            break
