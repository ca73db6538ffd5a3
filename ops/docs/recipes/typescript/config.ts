// Live configuration: all settings are in one value, so that they change together.
import type { Client } from "pairdb";

const KEY = "config/shop";

export interface Config {
  max_items: number;
  banner: string;
}

/** Fills in the defaults, and throws for invalid settings. */
function parse(text: string): Config {
  const settings = JSON.parse(text);
  if (typeof settings !== "object" || !settings || Array.isArray(settings)) throw new Error("want a JSON object");
  const { max_items = 10, banner = "" } = settings;
  if (!Number.isInteger(max_items) || max_items < 1 || typeof banner !== "string") {
    throw new Error("want an integer of at least 1 in max_items, and text in banner");
  }
  return { max_items, banner };
}

/** Replaces the configuration, if the new one is valid. */
export async function setConfig(db: Client, config: Config): Promise<void> {
  const text = JSON.stringify(config);
  parse(text);
  await db.put(KEY, text);
}

/**
 * Yields the configuration: at once, and after each change.
 * An absent key stands for the defaults. An invalid value is logged and skipped.
 */
export async function* followConfig(db: Client): AsyncGenerator<Config, void> {
  let text = "{}";
  let last: string | undefined;
  for await (const { changes, reset, resync } of db.watch(KEY, { relist: true })) {
    if (reset) text = "{}"; // The watch lists all keys anew.
    for (const { key, entry } of changes) {
      // The prefix also matches longer keys. Unlike entry.text(), a TextDecoder does not throw for invalid UTF-8.
      if (key === KEY) text = entry ? new TextDecoder().decode(entry.bytes) : "{}";
    }
    if (resync || text === last) continue;
    last = text;
    try {
      yield parse(text);
    } catch (error) {
      console.warn(`${KEY} is ignored: ${error}`);
    }
  }
}
