"""A batch knows the owner of each record, and whether its future was asked, through any number of splits."""

from functools import partial
from random import Random

import pytest
from klamm.client.results.batch_owners import BatchOwners, Run


def owners_of(owners, count):
    found = {index: run.owner for run, indexes in owners.runs_of(range(count)) for index in indexes}
    return [found[index] for index in range(count)]


def test_a_record_without_a_run_has_no_owner():
    owners = BatchOwners()
    owners.runs += [Run(1, "ann", 0), Run(2, "nobody got a record in", 0), Run(2, "bob", 0)]
    assert owners_of(owners, 4) == [None, "ann", "bob", "bob"]


@pytest.mark.parametrize("seed", range(10))
def test_parts_keep_their_owners_and_asks_apart(seed):
    random = Random(seed)
    batches = [(BatchOwners(), [])]  # each with its records: the owner, and the batch and index that its future has
    asked = []
    for _ in range(60):
        owners, records = batch = random.choice(batches)
        if len(records) > 1 and random.random() < 0.2:
            batches.remove(batch)
            parts = range(len(records) // 2), range(len(records) // 2, len(records))
            batches += [(BatchOwners(owners, part), records[part.start : part.stop]) for part in parts]
        elif records and random.random() < 0.3:
            asked.append(random.choice(records))
            asked[-1][1].ask(asked[-1][2])
        else:
            owners.runs.append(Run(len(records), random.choice("abc"), 0))
            records.append((owners.runs[-1].owner, owners, len(records)))
    notified = []
    for owners, records in batches:
        assert owners_of(owners, len(records)) == [owner for owner, _, _ in records]
        for index, record in enumerate(records):
            owners.when_asked(index, partial(notified.append, record))
    assert set(notified) == set(asked)
    every = [record for _, records in batches for record in records]
    for _, home, index in 2 * every:
        home.ask(index)
    assert len(notified) == len(set(notified)) == len(every)
