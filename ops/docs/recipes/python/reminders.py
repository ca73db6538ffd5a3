"""Jobs for many tenants: a job commits in its customer's tenant, and a shared tenant reminds the worker of it."""

import logging
import time
from collections.abc import Callable
from threading import Event
from uuid import uuid4

from pairdb import Client, Entry, TenantNotFound, Transaction, key_prefix, make_key, split_key

SHARED = "reminders"  # The tenant that has the reminders of all customers.
FENCE = "job-fence"  # A key in each customer's tenant.
log = logging.getLogger(__name__)


def add_job(tx: Transaction, client: Client, tenant: str, body: str, delay: float = 1) -> None:
    """Add a job to a transaction of `tenant`. If that commits, the job runs after `delay` seconds."""
    tx.get(FENCE)  # This read must precede the reminder.
    job_id = uuid4().hex
    client.for_tenant(SHARED).put(make_key("reminder", tenant, job_id), time.time() + delay)
    tx.put(make_key("job", job_id), body)


def work(client: Client, do: Callable[[str, str], None], stop: Event) -> None:
    """Call `do(tenant, body)` at least once for each job, until `stop` is set. After an exception, call again."""
    shared = client.for_tenant(SHARED)
    with shared.mirror(key_prefix("reminder")) as reminders:
        while not stop.wait(0.5):
            for key in [key for key, due in reminders.items() if due.json() <= time.time()]:
                try:
                    follow_up(client, key, do)
                except Exception:  # One customer's trouble must not stop the jobs of the others.
                    log.exception("%s is postponed by a minute", key)
                    shared.put(key, time.time() + 60)


def follow_up(client: Client, reminder: str, do: Callable[[str, str], None]) -> None:
    """Do the job of a reminder, or make sure that the job never commits. Only then delete the reminder."""
    _, tenant, job_id = map(str, split_key(reminder))
    db = client.for_tenant(tenant)

    def find(tx: Transaction) -> Entry | None:
        job = tx.get(make_key("job", job_id))
        if job is None:
            tx.increment(FENCE)  # If the job's transaction is still running, it must start again.
        return job

    try:
        job = db.transact(find)
    except TenantNotFound:  # The customer has left.
        job = None
    if job:
        do(tenant, job.text)
        db.delete(job.key)
    client.for_tenant(SHARED).delete(reminder)
