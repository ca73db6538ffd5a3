"""A queue: workers read jobs by their numbers, so they never pass the keys of finished jobs."""

import time
from typing import NamedTuple, TypedDict

from pairdb import Client, Transaction


class Job(NamedTuple):
    id: str
    body: str


class Progress(TypedDict):
    next: int  # The number of the first job that no worker has claimed yet.
    claims: dict[str, float]  # When the claim on each unfinished job ends, in Unix seconds.


def enqueue(db: Client, queue: str, body: str) -> None:
    """Add a job at the end of a queue, whose name must not contain a slash."""

    def run(tx: Transaction) -> None:
        count = tx.get(f"queue/{queue}/count")
        number = count.json() if count else 0
        tx.put(f"queue/{queue}/job/{number}", body)
        tx.put(f"queue/{queue}/count", number + 1)

    db.transact(run)


def claim(db: Client, queue: str, seconds: float) -> Job | None:
    """Reserve a job for some seconds, or return None if no job is waiting."""

    def run(tx: Transaction) -> Job | None:
        progress = _progress(tx, queue)
        now = time.time()
        overdue = [job_id for job_id, end in progress["claims"].items() if end <= now]
        job_id = overdue[0] if overdue else str(progress["next"])
        entry = tx.get(f"queue/{queue}/job/{job_id}")
        if entry is None:
            return None

        if not overdue:
            progress["next"] += 1
        progress["claims"][job_id] = now + seconds
        tx.put(f"queue/{queue}/progress", progress)
        return Job(job_id, entry.text)

    return db.transact(run)


def finish(db: Client, queue: str, job_id: str) -> None:
    """Remove a job whose work is done. A repetition changes nothing."""

    def run(tx: Transaction) -> None:
        progress = _progress(tx, queue)
        if job_id in progress["claims"]:
            del progress["claims"][job_id]
            tx.put(f"queue/{queue}/progress", progress)
            tx.delete(f"queue/{queue}/job/{job_id}")

    db.transact(run)


def _progress(tx: Transaction, queue: str) -> Progress:
    entry = tx.get(f"queue/{queue}/progress")
    return entry.json() if entry else {"next": 0, "claims": {}}
