import assert from "node:assert/strict";
import test from "node:test";
import { cluster } from "./support.js";

const db = cluster.client;
const LONG = "1234.123456789012345678";

test("an update keeps the digits of the numbers that it does not change", async () => {
  for (const digits of [LONG, "-0.10000000000000001", "12345678.123456789", "9007199254740993.0", "1e400", "1E-400"]) {
    await db.put("k", `{"n":[${digits}],"name":"Ada"}`);
    await db.update("k", (old) => ({ ...old?.json<object>(), name: "Bea" }));
    assert.equal((await db.get("k"))?.text(), `{"n":[${digits}],"name":"Bea"}`);
  }
});

test("a number that a double holds stays a number, and text stays text", async () => {
  await db.put("k", `[0.30000000000000004,1.500000000000000000,0.0000000000000000,1e300,-5e-324,"${LONG}"]`);
  assert.deepEqual((await db.get("k"))?.json(), [0.30000000000000004, 1.5, 0, 1e300, -5e-324, LONG]);
});

test("a long number calculates, and is exact in a condition and a patch", async () => {
  await db.put("k", `{"n":${LONG}}`);
  const { n } = (await db.get("k"))!.json<{ n: number }>();
  assert.equal(n + 1, Number(LONG) + 1);
  assert.equal(`${n}`, LONG);
  await db.patch("k", { where: { n }, set: { copy: n }, add: { sum: n } });
  assert.equal((await db.get("k"))?.text().split(LONG).length, 4);
});

test("JSON.stringify keeps the digits of a long number", async () => {
  await db.put("k", `{"n":${LONG}}`);
  assert.equal(JSON.stringify((await db.get("k"))?.json()), `{"n":${LONG}}`);
});

test("the refusal of NaN names its field", async () => {
  await assert.rejects(db.put("k", { price: NaN }), /NaN in "price"/);
});

test("a long number is found wherever a value can begin", async () => {
  for (const text of ["N", " N", "[N]", "[1,N]", '{"n":N}', '{"n":\n\tN}']) {
    for (const digits of [LONG, "-9007199254740993", "1.5e-400"]) {
      await db.put("k", text.replace("N", digits));
      await db.update("k", (old) => [old?.json()]);
      assert.equal((await db.get("k"))?.text(), `[${text.replace(/\s/g, "").replace("N", digits)}]`);
    }
  }
});

test("a sum is what json() returns for its field, and serves as that number", async () => {
  for (const digits of ["10", "20.25", "1.10", LONG, "9007199254740993"]) {
    await db.put("k", `{"n":${digits}}`);
    const { n } = await db.patch("k", { add: { n: 0 } });
    const [total] = await db.aggregate({ prefix: "k", keys: ["k"], where: { n: n! }, sum: ["n"] });
    const stored = (await db.get("k"))!.json<{ n: number }>().n;
    assert.deepEqual([n, total?.sum.n], [stored, stored], digits);
  }
});
