"""Jobs for many tenants: a job commits in its customer's tenant, and a shared tenant reminds the worker of it."""

import logging
import time
from collections.abc import Callable
from threading import Event
from uuid import uuid4

from pairdb import Client, Entry, Transaction, key_prefix, make_key, split_key

SHARED = "reminders"  # The tenant that has the reminders of all customers.
log = logging.getLogger(__name__)


def add_job(tx: Transaction, client: Client, tenant: str, body: str, delay: float = 1) -> None:
    """Add a job to a transaction of `tenant`. If that commits, the job is due `delay` seconds from now."""
    job_id = uuid4().hex
    tx.get(make_key("cancelled", job_id))  # The transaction commits only while this key is absent.
    _remind(client, make_key("reminder", tenant, job_id, int(time.time())), delay)
    tx.put(make_key("job", job_id), body)


def work(client: Client, do: Callable[[str, str], None], stop: Event) -> None:
    """Wait for the lease, and then call `do(tenant, body)` at least once for each job, until `stop` is set."""
    shared = client.for_tenant(SHARED)
    with shared.lease("worker") as lease, shared.mirror(key_prefix("reminder")) as reminders:
        while not stop.wait(0.5):
            # Jobs run in the order of their due times, and are postponed first. So one that crashes starves no other.
            # The times sort as text, because all have ten digits before the point.
            for reminder, due in sorted(reminders.items(), key=lambda item: item[1].text):
                lease.check()
                try:
                    if due.json() <= time.time():
                        shared.put(reminder, time.time() + 60, if_present=True)  # A deleted reminder stays deleted.
                        follow_up(client, reminder, do)
                except Exception:  # One customer's trouble must not stop the jobs of the others.
                    log.exception("%s is not done", reminder)


def follow_up(client: Client, reminder: str, do: Callable[[str, str], None], patience: float = 60) -> None:
    """Do the job of a reminder. Cancel a job that has not committed within `patience` seconds."""
    _, tenant, job_id, written = map(str, split_key(reminder))
    db = client.for_tenant(tenant)
    gives_up = time.time() >= int(written) + patience

    def take(tx: Transaction) -> Entry | None:
        job = tx.get(make_key("job", job_id))
        if job:
            tx.put(job.key, job.value)  # This fails in a frozen tenant, where a finished job could not be deleted.
        elif gives_up:
            tx.put(make_key("cancelled", job_id), "", ttl=24 * 3600)
        return job

    if job := db.transact(take):
        do(tenant, job.text)
        db.delete(job.key)  # No transaction changes a job's value, so a plain delete is safe.
    if job or gives_up:
        client.for_tenant(SHARED).delete(reminder)


def remind_again(client: Client, tenant: str) -> None:
    """Make all jobs of a tenant due now."""
    for key in client.for_tenant(tenant).keys(key_prefix("job")):
        _, job_id = split_key(key)
        _remind(client, make_key("reminder", tenant, job_id, int(time.time())), 0)


def _remind(client: Client, reminder: str, delay: float) -> None:
    client.for_tenant(SHARED).put(reminder, time.time() + delay)
