// A LangGraph checkpointer: graph.compile({ checkpointer: new PairDBSaver(db) }).
import { isDeepStrictEqual } from "node:util";
import type { RunnableConfig } from "@langchain/core/runnables";
import * as lg from "@langchain/langgraph-checkpoint";
import { type Client, type Entry, keyPrefix } from "pairdb";

type Place = { thread_id: string; checkpoint_ns: string; checkpoint_id: string };
type Stored = { place: Place; parent?: string; checkpoint: lg.Checkpoint; metadata: lg.CheckpointMetadata };
type Write = { order: lg.WritesSortKey; write: lg.CheckpointPendingWrite };

/** A path is both a key and the prefix of the paths below it. All parts are text, because versions have fractions. */
const path = (...parts: (string | number)[]) => keyPrefix("langgraph", ...parts.map(String));
const at = (kind: string, p: Place, ...rest: (string | number)[]) => path(kind, p.thread_id, p.checkpoint_ns, ...rest);

function placeOf({ configurable = {} }: RunnableConfig, checkpoint_id = configurable.checkpoint_id): Place {
  const { thread_id, checkpoint_ns = "" } = configurable;
  if (thread_id === undefined || !checkpoint_id) throw new Error("want a thread_id and a checkpoint_id");
  return { thread_id, checkpoint_ns, checkpoint_id };
}

export class PairDBSaver extends lg.BaseCheckpointSaver {
  constructor(private readonly db: Client) {
    super();
  }

  /** The random fraction keeps two forks of a thread from sharing the key of a value. */
  override getNextVersion(current = 0): number {
    return Math.floor(current) + 1 + Math.random();
  }

  async put(config: RunnableConfig, whole: lg.Checkpoint, metadata: lg.CheckpointMetadata, news: lg.ChannelVersions) {
    const place = placeOf(config, whole.id);
    const checkpoint = { ...whole, channel_values: {} };
    const stored: Stored = { place, parent: config.configurable?.checkpoint_id, checkpoint, metadata };
    const steps = [this.#step(at("checkpoint", place, whole.id), stored)];
    for (const [channel, value] of Object.entries(whole.channel_values)) {
      if (channel in news) steps.push(this.#step(at("value", place, channel, news[channel]!), [channel, value]));
    }
    await this.db.commit({ then: await Promise.all(steps) });
    return { configurable: place };
  }

  async putWrites(config: RunnableConfig, writes: lg.PendingWrite[], task: string, taskPath = "") {
    const place = placeOf(config);
    const prefix = at("write", place, place.checkpoint_id, task);
    await this.db.transact(async (tx) => {
      const existing = new Set((await tx.range({ prefix })).map(({ key }) => key));
      for (const [i, [channel, value]] of writes.entries()) {
        const index = lg.WRITES_IDX_MAP[channel] ?? i; // Only special writes, such as errors, replace earlier ones.
        const step = await this.#step(prefix + index, {
          order: [taskPath, task, index],
          write: [task, channel, value],
        });
        if (index < 0 || !existing.has(step.put)) tx.put(step.put, step.value);
      }
    });
  }

  async getTuple({ configurable = {} }: RunnableConfig): Promise<lg.CheckpointTuple | undefined> {
    if (configurable.thread_id === undefined) return undefined;
    const config = { configurable: { ...configurable, checkpoint_ns: configurable.checkpoint_ns ?? "" } };
    for await (const tuple of this.list(config, { limit: 1 })) return tuple;
  }

  async *list(config: RunnableConfig, { before, filter, limit = Infinity }: lg.CheckpointListOptions = {}) {
    const { thread_id, checkpoint_ns, checkpoint_id } = config.configurable ?? {};
    const wanted = { thread_id, checkpoint_ns, checkpoint_id: checkpoint_id || undefined };
    const parts = [...Object.values(wanted), undefined];
    const prefix = path("checkpoint", ...parts.slice(0, parts.indexOf(undefined)));
    const matches = (found: any, fields = {}) =>
      Object.entries(fields).every(([name, value]) => value === undefined || isDeepStrictEqual(found[name], value));
    const end = before?.configurable?.checkpoint_id;
    for await (const item of this.db.range({ prefix, reverse: true })) {
      const stored = await this.#load<Stored>(item);
      if (!matches(stored.place, wanted) || !matches(stored.metadata, filter)) continue;
      if (end && stored.place.checkpoint_id >= end) continue;
      if (limit-- <= 0) return;
      yield await this.#tuple(stored);
    }
  }

  /** The checkpoints go first, so that an interrupted call leaves none without its values. */
  async deleteThread(thread: string) {
    for (const kind of ["checkpoint", "write", "value"]) await this.db.deleteRange({ prefix: path(kind, thread) });
  }

  async #tuple({ place, parent, checkpoint, metadata }: Stored): Promise<lg.CheckpointTuple> {
    const versions = checkpoint.channel_versions;
    // The values never change, so they need no common moment, and may exceed the 32 MiB of getMany.
    const found = await Promise.all(Object.entries(versions).map((pair) => this.db.get(at("value", place, ...pair))));
    const values = await Promise.all(found.flatMap((item) => (item ? [this.#load<[string, unknown]>(item)] : [])));
    checkpoint.channel_values = Object.fromEntries(values);
    if (checkpoint.v < 4 && parent) {
      // Older formats keep their pending sends among the writes of the parent.
      const sends = (await this.#writes(place, parent)).filter(([, channel]) => channel === lg.TASKS);
      checkpoint.channel_values[lg.TASKS] = sends.map(([, , value]) => value);
      versions[lg.TASKS] = lg.maxChannelVersion(1, ...Object.values(versions));
    }
    const pendingWrites = await this.#writes(place, place.checkpoint_id);
    const parentConfig = parent ? { configurable: { ...place, checkpoint_id: parent } } : undefined;
    return { config: { configurable: place }, parentConfig, checkpoint, metadata, pendingWrites };
  }

  /** The listing is atomic, because a task with only some of its writes would count as finished. */
  async #writes(place: Place, id: string) {
    const all: Write[] = [];
    for await (const item of this.db.range({ prefix: at("write", place, id), atomic: true })) {
      all.push(await this.#load(item));
    }
    return all.sort((a, b) => lg.compareWritesSortKeys(a.order, b.order)).map(({ write }) => write);
  }

  async #step(key: string, data: object) {
    const [, value] = await this.serde.dumpsTyped(data);
    return { put: key, value };
  }

  #load<T>(item: Entry): Promise<T> {
    return this.serde.loadsTyped("json", item.bytes);
  }
}
