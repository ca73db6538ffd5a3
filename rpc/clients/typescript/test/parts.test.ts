import assert from "node:assert/strict";
import test from "node:test";
import { type KeyPart, keyPrefix, makeKey, splitKey, Tag } from "../src/index.js";
import { testdata } from "./support.js";

type Part = { text?: string; tag?: string; integer?: string; time?: string };
type Vector = { parts: Part[]; key: string; error: string };
const vectors = testdata<{ keys: Vector[]; refused: Vector[]; foreign: string[] }>("keys.json");
const reason = "INVALID_REQUEST";

function partOf({ text, tag, integer, time }: Part): KeyPart {
  if (tag !== undefined) return new Tag(tag);
  return text ?? (integer ? BigInt(integer) : new Date(time!));
}

/** Returns the key of some parts, and checks that it splits into them. So no other parts have this key. */
function keyOf(...parts: KeyPart[]): string {
  const key = makeKey(...parts);
  assert.deepEqual(splitKey(key), parts);
  return key;
}

test("keys match the shared vectors", () => {
  for (const { parts, key } of vectors.keys) assert.equal(keyOf(...parts.map(partOf)), key);
  for (const { parts, error } of vectors.refused)
    assert.throws(() => makeKey(...parts.map(partOf)), { reason, message: new RegExp(error) });
  for (const key of vectors.foreign) assert.throws(() => splitKey(key), { reason }, key);
});

test("keys take only parts that they can keep", () => {
  assert.equal(makeKey(42, -0, 1 - 2 ** 53), makeKey(42n, 0n, 1n - 2n ** 53n));
  const numbers = [0.5, NaN, 2 ** 53, 2n ** 63n, -(2n ** 63n) - 1n];
  for (const part of [undefined, null, true, { text: "a" }, "\ud800", new Tag("\ud800"), new Date(NaN), ...numbers])
    assert.throws(() => makeKey("a", part as KeyPart), { reason, message: /part 2/ });
  keyOf("é".repeat(512));
  assert.throws(() => makeKey("é".repeat(512) + "a"), { reason, message: /1025 bytes/ });
});

test("a subclass of Date gives the key of its moment", () => {
  class Zoned extends Date {
    override toISOString = () => "1970-01-01T08:00:00.000+08:00";
  }
  assert.equal(makeKey(new Zoned(0)), "@1970-01-01T00:00:00.000Z");
});

test("random keys keep order, prefix and tag", () => {
  let state = 1n;
  const draw = () => (state = BigInt.asIntN(64, state * 6364136223846793005n + 1442695040888963407n));
  const below = (limit: number) => Number(BigInt.asUintN(32, draw() >> 32n)) % limit;
  const pieces = ["/", "{", "}", "~", "2F", "=", "@", ".", "-", "a", "a1", "\0", "\n", "é", "🍐"];
  const text = () => Array.from({ length: below(4) }, () => pieces[below(pieces.length)]).join("");

  const drawn = Array.from({ length: 500 }, () => draw() >> BigInt(below(64)));
  const integers = [...new Set(drawn.flatMap((n) => [n, n + 1n]))].sort((a, b) => Number(a - b));
  const times = integers.filter((n) => Math.abs(Number(n)) < 62e12).map((n) => new Date(Number(n)));
  for (const ascending of [integers, times]) {
    const keys = ascending.map((part) => keyOf("a", part, text()));
    assert.deepEqual(keys, keys.toSorted());
  }

  for (let round = 0; round < 1000; round++) {
    const [head, other, tag] = [text(), text(), new Tag(`${text()}x`)];
    const key = keyOf(other, text());
    assert.equal(key.startsWith(keyPrefix(head)), head === other);
    assert.ok(!key.includes("{"));
    assert.equal(/\{[^}]*\}/.exec(keyOf(head, tag, other))?.[0], keyOf(tag));
  }
});
