// Idempotent payments: a record of each payment commits together with the balances.
import { type Client, PairDBError, type Step } from "pairdb";

export interface Payment {
  payer: string;
  payee: string;
  cents: number;
}

type Status = "paid" | "declined";

/**
 * Makes a payment once for each id. Every repetition returns the same status.
 * After a `PairDBError`, call again with the same id.
 */
export async function pay(db: Client, id: string, { payer, payee, cents }: Payment): Promise<Status> {
  if (!(cents > 0)) throw new Error(`the amount is ${cents} cents, want more than 0`);
  const key = `payment/${id}`;

  /** Stores the status and runs the steps, unless the payment has a record. Returns the stored status. */
  async function settle(status: Status, ...steps: Step[]): Promise<Status> {
    const { matched, results } = await db.commit({
      compare: [{ key, absent: true }],
      then: [...steps, { put: key, value: { payer, payee, cents, status } }],
      otherwise: [{ get: key }],
    });
    if (matched) return status;
    const record = results[0]!.entry!.json<Payment & { status: Status }>();
    if (record.payer !== payer || record.payee !== payee || record.cents !== cents) {
      throw new Error(`the id "${id}" belongs to another payment`);
    }
    return record.status;
  }

  try {
    const debit = { increment: `balance/${payer}`, by: -cents, min: 0 };
    return await settle("paid", debit, { increment: `balance/${payee}`, by: cents });
  } catch (error) {
    if (!(error instanceof PairDBError && error.reason === "OUT_OF_BOUNDS")) throw error;
    // Without a record of the refusal, a delayed attempt could still pay after the next deposit.
    return settle("declined");
  }
}
