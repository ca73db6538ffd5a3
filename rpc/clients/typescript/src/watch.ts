import { expect } from "./arguments.js";
import { PairDBError } from "./errors.js";
import { events, reconnecting } from "./events.js";
import { get } from "./keys.js";
import type { CallOptions } from "./options.js";
import type { Transport } from "./transport.js";
import type { Entry, EntryBody } from "./value.js";

export interface WatchOptions extends CallOptions {
  /** Leaves out the keys that already exist. */
  fromNow?: boolean | undefined;
  /** Continues after the update that had this token. */
  resumeToken?: string | undefined;
  /**
   * Lists all keys again if changes may have been missed, instead of failing with `CHANGES_MISSED`.
   * A listing names no deleted keys, so a caller that keeps a copy must then obey `reset` and `resync`.
   */
  relist?: boolean | undefined;
}

/** A group of changes. An update arrives at least every 15 s, even without changes. */
export interface WatchUpdate {
  changes: Change[];
  /**
   * All existing keys are being listed: at the beginning, and again with `relist`. At the first
   * update without `resync`, a key that was not listed no longer exists.
   */
  resync: boolean;
  /** The listing begins with this update, even if an earlier listing was not complete. */
  reset: boolean;
  /** Continues the watch after this update, normally for an hour. There is none during a resync. */
  resumeToken: string | undefined;
}

/** The newest state of a key. */
export interface Change {
  key: string;
  /** Undefined if the key was deleted or has expired. */
  entry: Entry | undefined;
  expired: boolean;
}

export interface UpdateBody {
  changes?: (EntryBody & { key: string; deleted: boolean; expired: boolean; value_omitted: boolean })[];
  resync?: boolean;
}

/** The most keys that a watch remembers as `ahead`. The oldest is dropped. */
export const MAX_AHEAD = 10_000;

/**
 * Notes the versions of a key's event and of its fetch, which are undefined for a deleted key. A deletion catches up
 * with a key unless the watch has shown a later value, which the map tells, because the fetch may see a later deletion.
 */
export function track(ahead: Map<string, boolean>, key: string, event?: string, fetched?: string): void {
  const shownLater = fetched ? fetched !== event : ahead.get(key) === true;
  ahead.delete(key);
  if (shownLater || fetched !== event) ahead.set(key, shownLater);
  if (ahead.size > MAX_AHEAD) ahead.delete(ahead.keys().next().value!);
}

export function changesMissed(tenant: string): PairDBError {
  const what = `the watch of tenant ${JSON.stringify(tenant)} may have missed changes`;
  const remedy = "begin with an empty copy and no token, or pass relist: true and obey reset";
  return new PairDBError("CHANGES_MISSED", `${what}, and a new listing would not name the deleted keys; ${remedy}`);
}

export function watch(transport: Transport, prefix: string, options: WatchOptions): AsyncGenerator<WatchUpdate, void> {
  let { fromNow, resumeToken } = options;
  // Once the caller may know a key, a new listing could hide that key's deletion.
  let knowsKeys = Boolean(resumeToken || fromNow);
  // A value that is too large for an event is fetched, and may be newer than the next events. Such a key is fetched
  // for each of its events, until the stream has caught up.
  const ahead = new Map<string, boolean>();

  return reconnecting(transport, options, async function* () {
    const query = { prefix: expect("the prefix", prefix), include_values: true, from_now: fromNow };
    let listing = false;
    const request = { path: "watch", query, headers: { "Last-Event-ID": resumeToken } };
    for await (const event of events(transport, request, options)) {
      const { changes: bodies = [], resync = false }: UpdateBody = JSON.parse(event.data || "{}");
      const reset = resync && !listing;
      if (reset && knowsKeys && !options.relist) throw changesMissed(transport.tenant);
      const changes: Change[] = [];
      for (const { key, deleted, expired, value_omitted, ...body } of bodies) {
        let entry = deleted ? undefined : transport.values.entry(key, body);
        if (value_omitted || ahead.has(key)) {
          entry = await get(transport, key, { ...options, consistency: "quorum" });
          track(ahead, key, deleted ? undefined : body.version, entry?.version);
        }
        changes.push({ key, entry, expired: expired && !entry });
      }
      // An event of a resync has no id, so an interrupted listing begins again.
      resumeToken = event.id || undefined;
      fromNow = false;
      knowsKeys ||= changes.length > 0;
      yield { changes, resync, reset, resumeToken };
      listing = resync;
    }
  });
}
