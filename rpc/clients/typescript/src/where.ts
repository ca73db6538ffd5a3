// The conditions of a query as a JSON list, in which only its position makes an operator. JSON.stringify would drop
// `undefined`, and turn a Map into {} and NaN into null, so that the query would match other keys.
// The coordinator checks the names of fields and operators.

import { expect, type Rule, TEXT } from "./arguments.js";
import { brand } from "./brand.js";
import { invalid } from "./errors.js";
import { isExactNumber } from "./exact-number.js";
import type { ComparedPathOf, Fields, Path, Scalar, ValueOf } from "./fields.js";
import { type Time, yearOf } from "./time.js";
import { tagOf } from "./type-tag.js";

/** What a field can be compared with. A missing field equals `null`. */
export type Operand = Scalar | null;

/** Stands for an array among the operands of a field. Only `some` applies to it. */
type ArrayOf<Element> = { readonly elements: Element };

/** What a value of the type `V` can be compared with. JSON has one kind of number, and a time is text. */
type OperandFor<V> = unknown extends V
  ? Scalar
  : V extends Time
    ? Time | string
    : string extends V
      ? string | Time
      : number extends V
        ? number | bigint
        : bigint extends V
          ? number | bigint
          : V extends readonly (infer Element)[]
            ? ArrayOf<Element>
            : Extract<V, Scalar>;

/** Conditions on one field, all of which must hold. `V` is what the field can be compared with. */
export type Conditions<V = Scalar> = {
  readonly [operator in "=" | "!=" | "<" | "<=" | ">" | ">="]?: Extract<V, Scalar> | null;
} & { readonly [operator in "in" | "not_in"]?: readonly (Extract<V, Scalar> | null)[] } & {
  readonly [operator in "starts_with" | "ends_with" | "contains"]?: V extends string ? string : never;
} & {
  /** The conditions that one element of an array must meet, or for plain elements another `op`. */
  readonly some?: [Scalar] extends [V] ? Filter | Operators : V extends ArrayOf<infer E> ? OfElement<E> : never;
};

type OfElement<E> = unknown extends E
  ? Filter | Operators
  : [NonNullable<E>] extends [Scalar]
    ? Operators<OperandFor<E>> | { readonly "[nocase]": string | Operators<string | Time> }
    : Filter<NonNullable<E>>;

/** The result of `op`. It is a class, so that no parsed JSON can pass for it. */
export class Operators<V = Scalar> {
  static {
    brand(this, "Operators");
  }

  // This field tells the compiler that no other object will do.
  declare private readonly nominal: never;
  // This one tells it for which fields the conditions were checked.
  declare protected readonly operand: V;

  constructor(readonly conditions: Conditions) {}
}

/** The result of `anyOf`. No parsed JSON can pass for it either. */
export class AnyOf<T = unknown> {
  static {
    brand(this, "AnyOf");
  }

  declare private readonly nominal: never;
  declare protected readonly record: T;

  constructor(readonly alternatives: readonly unknown[]) {}
}

/**
 * Maps fields such as `status`, `address.city`, `tags[]`, `items[].sku` or `name[nocase]` to a value or to `op(...)`.
 * `undefined` is an error. With a record's type as `T`, the compiler checks the fields and their values.
 */
export type Where<T = unknown> = unknown extends T ? Readonly<Record<string, Scalar | Operators>> : FieldsOf<T>;

/** All that the option `where` takes. An array means "and". */
export type Filter<T = unknown> = Where<T> | AnyOf<T> | readonly Filter<T>[];

/** The compiler's errors show this name, as in "'stauts' does not exist in type 'FieldsOf<Order>'". */
type FieldsOf<T> = { readonly [F in Fields<T> as ComparedPathOf<F>]?: ConditionOn<OperandFor<ValueOf<F>>> };

type ConditionOn<V> = Extract<V, Scalar> | Operators<V>;

/** The index hides `V` from inference, so that a function takes it from the place of its call, not from an argument. */
type Hidden<V> = [V][V extends unknown ? 0 : never];
type Expected<V> = unknown extends V ? Scalar : Hidden<V>;

/** How deeply arrays of conditions may be nested. Parsed JSON could otherwise exhaust the stack. */
const MAX_NESTING = 8;

const FIELDS: Rule = ['a plain object such as { status: "open" }, anyOf, or an array of those', isPlain];
const CONDITIONS: Rule = ['a plain object, as in op({ ">=": 5000 })', isPlain];
const LIST: Rule = ['an array, as in op({ in: ["open", "paid"] })', Array.isArray];
const OPERAND: Rule = ["text, a finite number, a bigint, a boolean, a time or null", (v) => v === null || isScalar(v)];
const BARE: Rule = [
  'text, a finite number, a bigint, a boolean, a time, or op, as in op({ in: ["open", "paid"] }) or op({ "=": null })',
  isScalar,
];

/**
 * Returns the conditions on one field of a query. Never pass an object from a request, whose sender could then choose
 * the operators.
 *
 * @example
 * db.query({ prefix: "order/", where: { status: "open", cents: op({ ">=": 5000 }), assignee: op({ "=": null }) } });
 */
export function op<V = any>(conditions: Conditions<Expected<V>>): Operators<V> {
  return new Operators({ ...expect("the argument of op", conditions as Conditions, CONDITIONS) });
}

/**
 * Returns the condition that at least one alternative holds. Without alternatives, it matches nothing.
 *
 * @example
 * db.query({ prefix: "post/", where: [{ state: "live" }, anyOf({ author: me }, { open: true })] });
 */
export function anyOf<T = any>(...alternatives: Filter<Hidden<T>>[]): AnyOf<T> {
  return new AnyOf(alternatives);
}

/**
 * Returns the field with these nested names, each of which may be any text, also a visitor's.
 *
 * @example
 * path("votes", "ada@example.com"); // votes["ada@example.com"]
 */
export function path(...names: [string, ...string[]]): Path {
  if (names.length === 0) throw invalid("the path has no names, want at least one");
  const step = (name: string) => (/^\w+$/.test(expect("a name", name)) ? `.${name}` : `[${JSON.stringify(name)}]`);
  return names.map(step).join("").replace(/^\./, "") as Path;
}

export function encodeWhere(where: unknown): string {
  return `[${[where].flat(MAX_NESTING).flatMap(encodePart).join()}]`;
}

function encodePart(part: unknown): string[] {
  if (part instanceof AnyOf) return [encodeAlternatives(part.alternatives)];
  const fields = Object.entries(expect("where", part as object, FIELDS));
  return fields.flatMap(([field, condition]) => encodeField(JSON.stringify(expect("where: a name", field)), condition));
}

function encodeAlternatives(alternatives: readonly unknown[]): string {
  // An array means "and", so a forgotten spread would give a wrong result without a word.
  if (alternatives.length === 1 && Array.isArray(alternatives[0])) {
    throw invalid("where: anyOf has only an array, want the alternatives as arguments: anyOf(...alternatives)");
  }
  return `{"or":[${alternatives.map(encodeWhere).join()}]}`;
}

function encodeField(quoted: string, condition: unknown): string[] {
  const what = `where: a value for the field ${quoted}`;
  // A request's JSON can have an object or null in the place of text. Either would match other people's keys.
  const given = condition instanceof Operators ? condition.conditions : { "=": expect(what, condition, BARE) };
  const operators = Object.entries(given);
  // The field would vanish from the list, and so match every key.
  if (operators.length === 0) throw invalid(`where: op for the field ${quoted} has no operators, want at least one`);
  return operators.map(
    ([name, operand]) => `[${quoted},${JSON.stringify(name)},${encodeOperand(what, name, operand)}]`,
  );
}

/** Returns the members of a condition that follow its operator. */
function encodeOperand(what: string, operator: string, operand: unknown): string {
  if (operator === "some") return encodeWhere(operand instanceof Operators ? { "": operand } : operand);
  const isList = operator === "in" || operator === "not_in";
  // Unlike map, Array.from visits the holes of an array.
  const values = Array.from(isList ? expect(what, operand as unknown[], LIST) : [operand], (value) => {
    expect(what, value, OPERAND);
    return typeof value === "bigint" || isExactNumber(value) ? String(value) : JSON.stringify(value);
  });
  return (isList ? `[${values.join()}]` : values[0]) + (values.includes("null") ? ',"nullable"' : "");
}

export function encodeObject(what: string, object: object, encode: (name: string, value: unknown) => string): string {
  const members = Object.entries(object).map(([name, value]) => {
    return `${JSON.stringify(expect(`${what}: a name`, name))}:${encode(name, value)}`;
  });
  return `{${members.join()}}`;
}

/** Reports whether `Object.entries` shows all of a value: it has no class, no symbols and no hidden fields. */
export function isPlain(value: any): value is object {
  if (tagOf(value) !== "Object") return false;
  const parent = Object.getPrototypeOf(value);
  const inherits = parent && (Object.getPrototypeOf(parent) || Object.keys(parent).length > 0);
  return !inherits && Reflect.ownKeys(value).length === Object.keys(value).length;
}

function isScalar(value: unknown): boolean {
  if (TEXT[1](value) || isExactNumber(value)) return true;
  return ["boolean", "bigint"].includes(typeof value) || Number.isFinite(value) || isTime(value);
}

/** Reports whether a value is a time that RFC 3339 can express. Any other would compare as ordinary text. */
function isTime(value: unknown): boolean {
  const year = yearOf(value);
  return year >= 0 && year <= 9999;
}
