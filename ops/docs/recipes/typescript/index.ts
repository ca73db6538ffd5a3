// A secondary index: the entry of each user changes in the same transaction as the user.
import { type Client, keyPrefix, makeKey, splitKey, type Transaction } from "pairdb";

export interface User {
  name: string;
  city: string;
}

/** Creates or replaces a user. After an error, the call can be repeated. */
export function saveUser(db: Client, id: string, user: User): Promise<void> {
  return db.transact(async (tx) => {
    await unindex(tx, id);
    tx.put(makeKey("user", id), user);
    tx.put(makeKey("user-by-city", user.city, id), "");
  });
}

/** Deletes a user. After an error, the call can be repeated. */
export function deleteUser(db: Client, id: string): Promise<void> {
  return db.transact(async (tx) => {
    await unindex(tx, id);
    tx.delete(makeKey("user", id));
  });
}

/** Returns the users of a city by their ids. */
export async function usersIn(db: Client, city: string): Promise<Map<string, User>> {
  const idOf = (key: string) => String(splitKey(key).at(-1));
  const keys: string[] = [];
  for await (const key of db.keys({ prefix: keyPrefix("user-by-city", city) })) keys.push(makeKey("user", idOf(key)));
  const users = new Map<string, User>();
  for (const [key, entry] of await db.getMany(keys)) {
    const user = entry.json<User>();
    if (user.city === city) users.set(idOf(key), user); // The user may have moved since the listing.
  }
  return users;
}

async function unindex(tx: Transaction, id: string): Promise<void> {
  const old = await tx.get(makeKey("user", id));
  if (old) tx.delete(makeKey("user-by-city", old.json<User>().city, id));
}
