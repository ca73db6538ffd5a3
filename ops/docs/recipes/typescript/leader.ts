// A leader: a lease elects one process, and a fencing token stops the processes that led before.
import type { Client, Lease, Transaction } from "pairdb";

/**
 * Waits until this process is the leader, and runs `work` for one term. The work must stop when `lease.signal` aborts.
 * To stand for election again, call again.
 */
export function lead(db: Client, name: string, address: string, work: (lease: Lease) => Promise<void>): Promise<void> {
  return db.lease(`leader/${name}`, work, { value: address });
}

/** Runs `change` as a transaction, or fails with `LEASE_LOST` if the term of the fencing token is over. */
export function fenced(
  db: Client,
  name: string,
  token: bigint,
  change: (tx: Transaction) => void | Promise<void>,
): Promise<void> {
  return db.transact(async (tx) => {
    await tx.requireLease(`leader/${name}`, token);
    await change(tx);
  });
}

/** Returns the address of the leader, or undefined. */
export async function findLeader(db: Client, name: string): Promise<string | undefined> {
  return (await db.leaseHolder(`leader/${name}`))?.value;
}
