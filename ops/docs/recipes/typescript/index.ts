// A secondary index: the entry of each user changes in the same transaction as the user.
import type { Client, Transaction } from "pairdb";

export interface User {
  name: string;
  city: string;
}

/** Creates or replaces a user. After an error, the call can be repeated. */
export function saveUser(db: Client, id: string, user: User): Promise<void> {
  return db.transact(async (tx) => {
    await unindex(tx, id);
    tx.put(`user/${id}`, user);
    tx.put(cityPrefix(user.city) + id, "");
  });
}

/** Deletes a user. After an error, the call can be repeated. */
export function deleteUser(db: Client, id: string): Promise<void> {
  return db.transact(async (tx) => {
    await unindex(tx, id);
    tx.delete(`user/${id}`);
  });
}

/** Returns the users of a city by their ids. */
export async function usersIn(db: Client, city: string): Promise<Map<string, User>> {
  const prefix = cityPrefix(city);
  const keys: string[] = [];
  for await (const key of db.keys({ prefix })) keys.push(`user/${key.slice(prefix.length)}`);
  const users = new Map<string, User>();
  for (const [key, entry] of await db.getMany(keys)) {
    const user = entry.json<User>();
    if (user.city === city) users.set(key.slice("user/".length), user); // The user may have moved since the listing.
  }
  return users;
}

async function unindex(tx: Transaction, id: string): Promise<void> {
  const old = await tx.get(`user/${id}`);
  if (old) tx.delete(cityPrefix(old.json<User>().city) + id);
}

/** Escapes slashes, so that the prefix of "Biel" does not match "Biel/Bienne". */
function cityPrefix(city: string): string {
  return `user-by-city/${city.replaceAll("%", "%25").replaceAll("/", "%2F")}/`;
}
