"""Dramatiq with Klamm as its broker. In production, the worker is a program of its own: `dramatiq dramatiq_actors`."""

import dramatiq
from klamm.tasks.dramatiq import KlammBroker

broker = KlammBroker()
dramatiq.set_broker(broker)
busy = {"busy@example.org"}


@dramatiq.actor(queue_name="greetings", max_retries=3)
def greet(address: str) -> None:
    if address in busy:
        busy.remove(address)
        raise dramatiq.Retry(delay=500)  # any other exception is retried too, after a growing pause
    print(f"sent to {address}\n", end="")


if __name__ == "__main__":
    greet.send("ada@example.org")
    greet.send("busy@example.org")
    greet.send_with_options(args=("later@example.org",), delay=1000)  # milliseconds

    worker = dramatiq.Worker(broker)
    worker.start()
    broker.join("greetings")
    worker.stop()
