// Jobs for many tenants: a job commits in its customer's tenant, and a shared tenant reminds the worker of it.
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { type Client, keyPrefix, makeKey, splitKey, type Transaction } from "pairdb";

/** The tenant that has the reminders of all customers. */
export const SHARED = "reminders";

type Do = (tenant: string, body: string) => Promise<void>;

/** Adds a job to a transaction of `tenant`. If that commits, the job is due `delay` milliseconds from now. */
export async function addJob(tx: Transaction, client: Client, tenant: string, body: string, delay = 1000) {
  const id = randomUUID();
  await tx.get(makeKey("cancelled", id)); // The transaction commits only while this key is absent.
  await remind(client, makeKey("reminder", tenant, id, Math.floor(Date.now() / 1000)), delay);
  tx.put(makeKey("job", id), body);
}

/** Waits for the lease, and then calls `doJob` at least once for each job, until `stop` aborts. */
export function work(client: Client, doJob: Do, stop: AbortSignal): Promise<void> {
  const shared = client.forTenant(SHARED);
  return shared.lease("worker", async (lease) => {
    using reminders = await shared.mirror(keyPrefix("reminder"));
    for (; !stop.aborted; await sleep(500)) {
      // Jobs run in the order of their due times, and are postponed first. So one that crashes starves no other.
      for (const [reminder, due] of [...reminders].sort(([, a], [, b]) => Number(a.text()) - Number(b.text()))) {
        lease.signal.throwIfAborted();
        try {
          if (due.json<number>() > Date.now() / 1000) continue;
          await shared.put(reminder, Date.now() / 1000 + 60, { ifPresent: true }); // A deleted reminder stays deleted.
          await followUp(client, reminder, doJob);
        } catch (error) {
          // One customer's trouble must not stop the jobs of the others.
          console.warn(`${reminder} is not done: ${error}`);
        }
      }
    }
  });
}

/** Does the job of a reminder. Cancels a job that has not committed within `patience` milliseconds. */
export async function followUp(client: Client, reminder: string, doJob: Do, patience = 60_000): Promise<void> {
  const [, tenant, id, written] = splitKey(reminder) as [string, string, string, bigint];
  const db = client.forTenant(tenant);
  const givesUp = Date.now() >= Number(written) * 1000 + patience;

  async function take(tx: Transaction) {
    const job = await tx.get(makeKey("job", id));
    // Writing the job fails in a frozen tenant, where a finished job could not be deleted.
    if (job) tx.put(job.key, job.bytes);
    else if (givesUp) tx.put(makeKey("cancelled", id), "", { ttl: 86_400_000 });
    return job;
  }

  const job = await db.transact(take);
  if (job) {
    await doJob(tenant, job.text());
    await db.delete(job.key); // No transaction changes a job's value, so a plain delete is safe.
  }
  if (job || givesUp) await client.forTenant(SHARED).delete(reminder);
}

/** Makes all jobs of a tenant due now. An undo, restore or move brings jobs without their reminders. */
export async function remindAgain(client: Client, tenant: string): Promise<void> {
  for await (const key of client.forTenant(tenant).keys({ prefix: keyPrefix("job") })) {
    const [, id] = splitKey(key) as [string, string];
    await remind(client, makeKey("reminder", tenant, id, Math.floor(Date.now() / 1000)), 0);
  }
}

/** Stores the time at which a reminder is due, in Unix seconds. */
async function remind(client: Client, reminder: string, delay: number): Promise<void> {
  await client.forTenant(SHARED).put(reminder, (Date.now() + delay) / 1000);
}
