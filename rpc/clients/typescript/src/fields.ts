// The fields of a record's type, by which the compiler checks queries and patches. `unknown` and `any` check nothing.

import type { Time } from "./time.js";

export type Scalar = string | number | bigint | boolean | Time;

/** A field's path, with the type of its value. */
type Field = { path: string; value: unknown };

/** The limit lets a type contain itself. Below it, any path is allowed. */
type MaxDepth = 5;

/** The union of all fields of `T`. `Depth` has an element for each level above. */
export type Fields<T, Prefix extends string = "", Depth extends 0[] = []> = T extends object
  ? { [Name in keyof T & string]: Subtree<Joined<Prefix, Name>, T[Name], [...Depth, 0]> }[keyof T & string]
  : never;

/** A name with a dot or a bracket must be quoted. A map's names may have one. */
type Joined<Parent extends string, Name extends string> = string extends Name
  ? Plain<Parent, Name> | Quoted<Parent, Name>
  : Name extends `${string}${"." | "[" | "]"}${string}`
    ? Quoted<Parent, Name>
    : Plain<Parent, Name>;

type Plain<Parent extends string, Name extends string> = Parent extends "" ? Name : `${Parent}.${Name}`;
type Quoted<Parent extends string, Name extends string> = `${Parent}["${Name}"]`;

type Subtree<Path extends string, V, Depth extends 0[]> = { path: Path; value: V } | Below<Path, V, Depth>;

type Below<Path extends string, V, Depth extends 0[]> = unknown extends V
  ? Unchecked<Path>
  : V extends Scalar | null | undefined
    ? never
    : Depth["length"] extends MaxDepth
      ? Unchecked<Path>
      : V extends readonly (infer Element)[]
        ? Elements<Path, Element, Depth>
        : Fields<V, Path, Depth>;

/** A path has at most one `[]`. */
type Elements<Path extends string, V, Depth extends 0[]> = Path extends InArray
  ? never
  : Subtree<`${Path}[]`, V, Depth>;

type Unchecked<Path extends string> = { path: `${Path}.${string}` | `${Path}[${string}`; value: unknown };

type InArray = `${string}[]${string}`;

/** The fields that are not in an array. */
export type SingleFields<T> = Exclude<Fields<T>, { path: InArray }>;

/** The fields among `F` that can have a value of the type `Wanted`. */
export type Having<F, Wanted> = F extends Field
  ? unknown extends F["value"]
    ? F
    : [Extract<F["value"], Wanted>] extends [never]
      ? never
      : F
  : never;

export type PathOf<F> = F extends Field ? F["path"] : never;
export type ValueOf<F> = F extends Field ? F["value"] : never;

/** The paths of `F`, and for text also those that ignore case. */
export type ComparedPathOf<F> = PathOf<F> | `${PathOf<Having<F, string>>}[nocase]`;

declare const built: unique symbol;

/** The result of `path`. Its names are known only at run time, so the compiler takes it for any field. */
export type Path = string & { readonly [built]: true };

/** A field of `T` with one plain value. */
export type SingleField<T> = unknown extends T ? string : PathOf<Having<SingleFields<T>, Scalar>> | Path;

/** A field of `T` by which a query can be ordered. With `-` in front, the order descends. */
export type OrderField<T> = unknown extends T
  ? string
  : `${"" | "-"}${ComparedPathOf<Having<SingleFields<T>, Scalar>>}` | Path | `-${Path}`;

/** A field of `T` by which a count can be grouped. */
export type GroupField<T> = unknown extends T ? string : ComparedPathOf<Having<Fields<T>, Scalar>> | Path;

/** A field of `T` that can be added up. */
export type NumberField<T> = unknown extends T ? string : PathOf<Having<Fields<T>, number | bigint>> | Path;

/** The compiler lets a type without properties have any. This refuses them instead. */
export type Closed<Properties> = [keyof Properties] extends [never] ? Record<string, never> : Properties;
