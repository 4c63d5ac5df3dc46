"""Whom a sent record concerns: who is told if it fails, and which commits wait for it. These are the rules:

1. A record belongs to the thread or task that sends it, its *owner*. It is a *result* of the consumers that the owner
   reads, or that the task which started the owner reads. If there are none, it is a result of those that the
   producer's *opener* reads (`owners.py`, `batch_owners.py`).
2. A consumer commits, automatically or in `run`, only when its results are stored and their transactions have ended
   (`watch.py`).
3. A failure is the program's business once it has asked the future. Otherwise `flush` raises it: for the caller's own
   records, or for anybody's if the caller is the opener or has sent nothing. `close` raises what is left (`ledger.py`).
4. Until the program has been told of a failed result, its reads raise and nothing is committed. After the error of
   `flush`, or that of an earlier record's future, commits go on when it reads on or calls `commit` (`watch.py`).
5. A consumer's `close` raises if it cannot commit its finished records (`Rebalance.raise_unless_committed`).
"""
