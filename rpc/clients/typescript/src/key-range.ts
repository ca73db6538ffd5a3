/**
 * The keys that `Client.range` would list. Without a limit, that means all keys or an error, never a part.
 * `commit` and `deleteRange` refuse a limit of 0. A deletion also refuses an empty `end`, and an empty `prefix` unless
 * it has both a `start` and an `end`.
 */
export interface KeyRange {
  prefix?: string | undefined;
  /** The lowest key, in the order of UTF-8 bytes. */
  start?: string | undefined;
  /** Only keys below this one. */
  end?: string | undefined;
  /** Lists the same range from its end. */
  reverse?: boolean | undefined;
  /** The most keys to list. The default is all. */
  limit?: number | undefined;
}
