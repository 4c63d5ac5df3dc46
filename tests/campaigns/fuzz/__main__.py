"""Sends malformed requests to a broker's Kafka listener, before and after the login.

The same seed sends the same requests. For each fault, the shortest request that causes it is printed, and the exit code
is 1. `python -m campaigns.fuzz.real_cluster` attacks real processes over TLS instead.
"""

import argparse
import sys
from time import perf_counter

from harness.memory_limits import limit_in_this_process
from klamm.base.build_info import BUILD

from campaigns.fuzz.campaign import campaign
from campaigns.fuzz.plan import Who


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m campaigns.fuzz", description=__doc__)
    parser.add_argument("--frames", type=int, default=1_000_000, help="how many requests, by all attackers together")
    parser.add_argument("--seed", type=int, default=0, help="decides the requests")
    parser.add_argument("--who", nargs="+", choices=[who.name.lower() for who in Who], help="only these attackers")
    parser.add_argument("--memory-limit", type=int, metavar="MIB", help="the broker behaves as under this memory limit")
    given = parser.parse_args()
    attackers = [who for who in Who if given.who is None or who.name.lower() in given.who]
    begun_s, failed = perf_counter(), False
    with limit_in_this_process(given.memory_limit):
        for who in attackers:
            failed |= campaign(who, given.frames // len(attackers), given.seed)
    outcome = "with faults" if failed else "no fault"
    print(f"{given.frames} requests to the {BUILD} build in {perf_counter() - begun_s:.0f} s, {outcome}")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
