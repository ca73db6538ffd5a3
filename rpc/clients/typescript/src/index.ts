/// <reference lib="esnext.disposable" preserve="true" />

export type { Aggregate, AggregateOptions, CountByOptions, Group } from "./aggregate.js";
export type { DeleteManyOptions, PutManyOptions } from "./batch.js";
export type { Changed, DeleteWhereOptions, PatchWhereOptions } from "./change.js";
export { Client } from "./client.js";
export type { Comparison, Committed, IncrementOptions, Program, RangeEntry, Step, StepResult } from "./commit.js";
export { BatchError, PairDBError, type Outcome, type Reason } from "./errors.js";
export type { GroupField, NumberField, OrderField, Path, SingleField } from "./fields.js";
export type { Index, IndexOptions, IndexProgress } from "./indexes.js";
export type { KeyRange } from "./key-range.js";
export type { DeleteOptions, KeysOptions, PutOptions, RangeOptions, Stat, Written } from "./keys.js";
export type { Lease, LeaseHolder, LeaseOptions } from "./lease.js";
export type { Mirror, MirrorOptions } from "./mirror.js";
export type * from "./options.js";
export { type KeyPart, keyPrefix, makeKey, splitKey, Tag } from "./parts.js";
export type { Edits, Patch, Sums } from "./patch.js";
export type { QueryOptions, QueryPage, QueryPageOptions } from "./query.js";
export type { CountOptions } from "./selection.js";
export type { CreateTenantOptions, Limit, Limits, PartitionRule, Tenant, TenantLimits } from "./tenants.js";
export type { Duration, Time } from "./time.js";
export type { Transaction, TransactOptions } from "./transact.js";
export type { Codec, Entry, Value } from "./value.js";
export type { Change, WatchOptions, WatchUpdate } from "./watch.js";
export type { TenantUpdate, WatchTenantsOptions } from "./watch-tenants.js";
export {
  type AnyOf,
  anyOf,
  type Conditions,
  type Filter,
  op,
  type Operand,
  type Operators,
  path,
  type Where,
} from "./where.js";
