// An outbox: an event commits together with its order, and is deleted only after its delivery.
import type { Client } from "pairdb";

/** Stores an order together with its event. A repetition with the same id changes nothing. */
export async function placeOrder(db: Client, id: string, order: string): Promise<void> {
  await db.commit({
    compare: [{ key: `order/${id}`, absent: true }],
    then: [
      { put: `order/${id}`, value: order },
      { put: `outbox/${id}`, value: order },
    ],
  });
}

/**
 * Publishes each event at least once, in any order. `publish` must resolve only when the receiver has the event.
 * The relay runs until the client is closed or an error occurs. After an error, call it again.
 */
export async function relay(db: Client, publish: (id: string, event: string) => Promise<void>): Promise<void> {
  // A watch reports the existing keys, and then each new key, whatever its name.
  for await (const { changes } of db.watch("outbox/", { relist: true })) {
    for (const { key, entry } of changes) {
      const event = entry && (await db.get(key)); // The read skips an event that has been published meanwhile.
      if (!event) continue;
      await publish(key.slice("outbox/".length), event.text());
      // If the event has been replaced meanwhile, it stays, and the watch reports it again.
      await db.commit({ compare: [{ key, version: event.version }], then: [{ delete: key }] });
    }
  }
}
