"""A queue: a consumer reads a job, and then deletes it if its version is unchanged."""

from pairdb import Client, Delete, Entry, IfVersion


def take(db: Client, queue: str, after: str = "") -> Entry | None:
    """Remove and return the first job whose key is above `after`, or None if there is none.

    Each job goes to one caller. Pass the key of your previous job as `after`.
    """
    while jobs := list(db.range(f"queue/{queue}/", after=after, limit=1, metadata=True)):
        job = jobs[0]
        # The deletion reads nothing, so it works for a job of any size.
        if db.commit(compare=[IfVersion(job.key, job.version)], then=[Delete(job.key)]).matched:
            return job
        # Another consumer has taken the job, or a producer has replaced it.
    return None
