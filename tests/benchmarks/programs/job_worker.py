"""A worker of the SDK for the row "jobs".

    python job_worker.py SERVERS TOPIC JOB_MS

It joins the group, prints "ready", waits for a line, and works until the queue has been empty for two seconds. With a
JOB_MS of 0 it does not prefetch, and waits until each accept is stored. It prints the number of its jobs, the monotonic
times of its start and of its last accept, and its processor seconds.
"""

from __future__ import annotations

import sys
import time
from typing import Final

from klamm.client import ShareConsumer

_IDLE_MS: Final = 2000


def main(servers: str, topic: str, job_ms: float) -> None:
    options = {} if job_ms else {"max_prefetch": 0}
    with ShareConsumer(topic, bootstrap_servers=servers, group_id=topic, **options) as queue:
        print("ready", flush=True)
        sys.stdin.readline()
        count, began, began_cpu = 0, time.monotonic(), time.process_time()
        ended = began
        while (job := queue.poll(_IDLE_MS)) is not None:
            with job:
                if job_ms:
                    time.sleep(job_ms / 1000)
                else:
                    job.accept().get()
            count, ended = count + 1, time.monotonic()
        queue.flush()
        print(count, began, ended, time.process_time() - began_cpu)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], float(sys.argv[3]))
