// A unique e-mail address: a key reserves each address, and is named by a keyed hash instead of the address.
import { createHmac } from "node:crypto";
import { type Client, makeKey, type Transaction } from "pairdb";

/** Gives a user an address, or returns false if another user has it. After an error, the call can be repeated. */
export function setEmail(db: Client, secret: Uint8Array, userId: string, email: string): Promise<boolean> {
  return db.transact(async (tx) => {
    const owner = await tx.get(ownerKey(secret, email));
    if (owner && owner.text() !== userId) return false;
    await deleteEmail(tx, secret, userId);
    tx.put(ownerKey(secret, email), userId);
    tx.put(makeKey("email", userId), email);
    return true;
  });
}

/** Frees a user's address. Call this in the transaction that deletes the user. */
export async function deleteEmail(tx: Transaction, secret: Uint8Array, userId: string): Promise<void> {
  const old = await tx.get(makeKey("email", userId));
  if (!old) return;
  tx.delete(ownerKey(secret, old.text()));
  tx.delete(old.key);
}

/** Returns the id of the user who has an address, or undefined. */
export async function findUser(db: Client, secret: Uint8Array, email: string): Promise<string | undefined> {
  return (await db.get(ownerKey(secret, email)))?.text();
}

function ownerKey(secret: Uint8Array, email: string): string {
  return makeKey("user-by-email", createHmac("sha256", secret).update(email.toLowerCase()).digest("hex"));
}
