// A leader: a lease elects one process, and a fencing token stops the processes that led before.
import type { Client, Lease, Transaction } from "pairdb";

/** A newer leader has taken over. */
export class Deposed extends Error {}

/**
 * Waits until this process is the leader, and runs `work` for one term. The work must stop when `lease.signal` aborts.
 * To stand for election again, call again.
 */
export function lead(db: Client, name: string, address: string, work: (lease: Lease) => Promise<void>): Promise<void> {
  async function term(lease: Lease) {
    // Raise the fence first, so that no earlier leader can change what this leader reads.
    await fenced(db, name, lease.token, () => {});
    await work(lease);
  }
  return db.lease(`leader/${name}`, term, { value: address });
}

/** Runs `change` as a transaction, or throws `Deposed` if a higher fencing token has been used. */
export function fenced(
  db: Client,
  name: string,
  token: bigint,
  change: (tx: Transaction) => void | Promise<void>,
): Promise<void> {
  return db.transact(async (tx) => {
    const highest = (await tx.get(`fence/${name}`))?.bigint() ?? 0n;
    if (token < highest) throw new Deposed("a newer leader has taken over");
    if (token > highest) tx.put(`fence/${name}`, String(token));
    await change(tx);
  });
}

/** Returns the address of the leader, or undefined. */
export async function findLeader(db: Client, name: string): Promise<string | undefined> {
  return (await db.leaseHolder(`leader/${name}`))?.value;
}
