"""Sends one record at a time. Prints the processor time of each send in µs: its own, and that of the broker.

python lone_sender.py klamm|confluent-kafka SERVERS TOPIC COUNT PAUSE_SECONDS BROKER_PID...
"""

import sys
import time

VALUE = b"x" * 200
WARM_UP = 50


def main(client: str, servers: str, topic: str, count: str, pause_s: str, *pids: str) -> None:
    if client == "klamm":
        from klamm.client import Producer

        own = Producer(bootstrap_servers=servers)
    else:
        import confluent_kafka

        other = confluent_kafka.Producer({"bootstrap.servers": servers, "linger.ms": 0, "enable.idempotence": True})

    def send(times: int) -> tuple[float, float]:
        for _ in range(times):
            if client == "klamm":
                own.send(topic, VALUE).get(30)
            else:
                other.produce(topic, VALUE)
                assert other.flush(30) == 0
            if float(pause_s):
                time.sleep(float(pause_s))
        return time.process_time(), sum(time.clock_gettime(~int(pid) << 3 | 2) for pid in pids)  # see usage.py

    print(*(1e6 * (end - start) / int(count) for start, end in zip(send(WARM_UP), send(int(count)), strict=True)))


if __name__ == "__main__":
    main(*sys.argv[1:])
