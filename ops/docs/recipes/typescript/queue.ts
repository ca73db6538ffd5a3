// A queue: a consumer reads a job, and then deletes it if its version is unchanged.
import type { Client, Entry } from "pairdb";

/**
 * Removes and returns the first job whose key is above `after`, or `undefined` if there is none.
 * Each job goes to one caller. Pass the key of your previous job as `after`.
 */
export async function take(db: Client, queue: string, after?: string): Promise<Entry | undefined> {
  for (;;) {
    let job: Entry | undefined;
    for await (const first of db.range({ prefix: `queue/${queue}/`, after, limit: 1, metadata: true })) job = first;
    if (!job) return undefined;
    // The deletion reads nothing, so it works for a job of any size.
    const { matched } = await db.commit({
      compare: [{ key: job.key, version: job.version }],
      then: [{ delete: job.key }],
    });
    if (matched) return job;
    // Another consumer has taken the job, or a producer has replaced it.
  }
}
