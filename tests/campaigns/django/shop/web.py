"""Stands in for a web process: it handles one request after the other, until its standard input is closed.

Its argument is a seed. It spends its time just before and just after a commit, so that kills hit those two moments.
"""

import select
import sys
import time
from functools import partial
from random import Random
from typing import Final

import django
from django.db import transaction

from campaigns.django.journal import Step, append

_PAUSE_SECONDS: Final = 0.15
_ROLLBACK_SHARE: Final = 0.2
_FAILING_SHARE: Final = 0.1
_SLOW_SHARE: Final = 0.1
_SLOW_SECONDS: Final = (1.0, 4.0)


def main(seed: str) -> None:
    """Handles requests. An error ends the process, because no request may fail when the results app is installed."""
    django.setup()
    random = Random(seed)
    while not select.select([sys.stdin], [], [], 0)[0]:
        _handle_request(random)


def _handle_request(random: Random) -> None:
    # Django must be set up before these are imported.
    from campaigns.django.shop.models import Order
    from campaigns.django.shop.tasks import FOLDER, fulfil

    seconds = random.uniform(*_SLOW_SECONDS) if random.random() < _SLOW_SHARE else 0.0
    fails_once = random.random() < _FAILING_SHARE
    rolls_back = random.random() < _ROLLBACK_SHARE
    with transaction.atomic():
        transaction.on_commit(partial(time.sleep, _PAUSE_SECONDS))  # this runs before the task is sent
        result = fulfil.enqueue(seconds, fails_once)
        append(FOLDER, Step.ENQUEUED, result.id)
        Order.objects.create(task_id=result.id)
        time.sleep(_PAUSE_SECONDS)
        transaction.set_rollback(rolls_back)
    append(FOLDER, Step.ROLLED_BACK if rolls_back else Step.RESPONDED, result.id)


if __name__ == "__main__":
    main(sys.argv[1])
