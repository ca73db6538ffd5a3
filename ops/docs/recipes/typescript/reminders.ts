// Jobs for many tenants: a job commits in its customer's tenant, and a shared tenant reminds the worker of it.
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { type Client, keyPrefix, makeKey, PairDBError, splitKey, type Transaction } from "pairdb";

/** The tenant that has the reminders of all customers. */
export const SHARED = "reminders";
/** A key in each customer's tenant. */
const FENCE = "job-fence";

type Do = (tenant: string, body: string) => Promise<void>;

/** A reminder's value is the time at which it is due, in Unix seconds. */
const secondsIn = (milliseconds: number) => (Date.now() + milliseconds) / 1000;

/** Adds a job to a transaction of `tenant`. If that commits, the job runs after `delay` milliseconds. */
export async function addJob(tx: Transaction, client: Client, tenant: string, body: string, delay = 1000) {
  await tx.get(FENCE); // This read must precede the reminder.
  const id = randomUUID();
  await client.forTenant(SHARED).put(makeKey("reminder", tenant, id), secondsIn(delay));
  tx.put(makeKey("job", id), body);
}

/** Calls `doJob` at least once for each job, until `signal` aborts. After an error, call it again. */
export async function work(client: Client, doJob: Do, signal: AbortSignal): Promise<void> {
  const shared = client.forTenant(SHARED);
  using reminders = await shared.mirror(keyPrefix("reminder"));
  while (!signal.aborted) {
    for (const [key] of [...reminders].filter(([, due]) => due.json<number>() <= secondsIn(0))) {
      try {
        await followUp(client, key, doJob);
      } catch (error) {
        // One customer's trouble must not stop the jobs of the others.
        console.warn(`${key} is postponed by a minute: ${error}`);
        await shared.put(key, secondsIn(60_000));
      }
    }
    await sleep(500);
  }
}

/** Does the job of a reminder, or makes sure that the job never commits. Only then is the reminder deleted. */
export async function followUp(client: Client, reminder: string, doJob: Do): Promise<void> {
  const [, tenant, id] = splitKey(reminder) as [string, string, string];
  const db = client.forTenant(tenant);

  async function find(tx: Transaction) {
    const job = await tx.get(makeKey("job", id));
    if (!job) tx.increment(FENCE); // If the job's transaction is still running, it must start again.
    return job;
  }

  const job = await db.transact(find).catch((error) => {
    const customerHasLeft = error instanceof PairDBError && error.reason === "TENANT_NOT_FOUND";
    if (!customerHasLeft) throw error;
  });
  if (job) {
    await doJob(tenant, job.text());
    await db.delete(job.key);
  }
  await client.forTenant(SHARED).delete(reminder);
}
