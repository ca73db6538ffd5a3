// Drives the client with which it is bundled. driver.go describes the requests and replies.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { anyOf, Client, op } from "pairdb";

const clients = new Map();
const leases = new Map();

function edgeOperand(operand) {
  if (!/^\d{4}-/.test(operand) || !globalThis.Temporal) return operand; // Not every runtime has Temporal.
  if (operand.includes("+")) return Temporal.Instant.from(operand).toZonedDateTimeISO("Asia/Tokyo");
  return (operand.includes("T") ? Temporal.PlainDateTime : Temporal.PlainDate).from(operand);
}

function edgeCondition(condition) {
  if (condition.or) return anyOf(...condition.or.map(edgeConditions));
  const [field, operator, operand] = condition;
  return { [field]: op({ [operator]: operator === "some" ? edgeConditions(operand) : edgeOperand(operand) }) };
}

const edgeConditions = (conditions) => (conditions.length ? conditions.map(edgeCondition) : {});
const edgeJson = (value) => JSON.stringify(value, (_, v) => (typeof v === "bigint" ? JSON.rawJSON(String(v)) : v));

/** Makes the call of an edge case, and returns the words of its result, if it has one. */
async function edgeCall(db, call, { where = [], ...given }) {
  const query = { prefix: "d/", where: edgeConditions(where), scan: true, ...given };
  switch (call) {
    case "delete_range":
      return void (await db.commit({ then: [{ deleteRange: given }] }));
    case "read_range":
      return (await db.commit({ then: [{ getRange: given }] })).results[0].entries.map(({ key }) => key);
    case "put":
      return void (await db.put("d/1", {}, { ttl: given.ttl_seconds * 1000 }));
    case "find":
      return Array.fromAsync(db.query(query), ({ key }) => key);
    case "delete_where":
      return void (await db.deleteWhere(query));
    case "patch_where":
      return void (await db.patchWhere(query));
    case "add":
      return [edgeJson((await db.patch("d/1", { add: given })).n)];
    case "aggregate": {
      const groups = await db.aggregate({ ...query, by: ["by"], sum: ["n"], min: ["n"], max: ["n"] });
      return groups.map(({ values, sum, min, max }) => edgeJson([...values, sum.n, min.n, max.n]));
    }
    case "rewrite":
      return void (await db.put("d/2", (await db.get("d/1")).json()));
  }
}

async function run(r, send) {
  const db = clients.get(r.tenant);
  const keyed = { idempotencyKey: r.idempotency_key };
  switch (r.op) {
    case "connect": {
      const { addresses, tenant } = r;
      const timeout = r.millis || undefined;
      if (!r.ca) return void clients.set(tenant, new Client({ addresses, tenant, timeout }));
      const token = () => readFileSync(r.token_file, "utf8");
      return void clients.set(tenant, new Client({ addresses, tenant, token, ca: readFileSync(r.ca), timeout }));
    }
    case "close":
      return db.close();
    case "get": {
      const entry = await db.get(r.key);
      return { value: entry?.text(), version: entry?.version };
    }
    case "put": {
      const condition = r.if_version ? { ifVersion: r.if_version } : { ifAbsent: r.if_absent };
      return db.put(r.key, r.value, { ...keyed, ...condition });
    }
    case "delete":
      return db.delete(r.key);
    case "query": {
      const values = [];
      const where = { status: op({ starts_with: r.value }) };
      for await (const { key } of db.query({ prefix: r.key, where })) values.push(key);
      return { values };
    }
    case "transact": {
      const then = r.steps.map(({ key, delta }) => (delta ? { increment: key, by: delta } : { get: key }));
      const { results } = await db.commit({ then }, keyed);
      return { values: results.map(({ entry }) => entry?.text()) };
    }
    case "increment":
      return { value: String(await db.increment(r.key, keyed)) };
    case "create":
      return void (await db.put(r.key, r.value, { ifAbsent: true }));
    case "patch":
      return void (await db.patch(r.key, { add: { visits: 1 } }));
    case "keys": {
      const names = [];
      for await (const name of db.keys({ after: r.key, delimiter: r.value })) names.push(name);
      return { value: names.join(" ") };
    }
    case "stat":
      return { value: String((await db.stat(r.key)).size) };
    case "list": {
      const keys = [];
      for await (const key of db.keys({ prefix: r.key, atomic: true })) keys.push(key);
      return { value: keys.join(" ") };
    }
    case "commit": {
      const [range, then] = [{ prefix: r.key }, [{ delete: r.key }]];
      const programs = {
        "if empty": { compare: [{ range, absent: true }], then },
        "if lease": { compare: [{ lease: r.key, fencingToken: 1n }], then },
        clear: { then: [{ deleteRange: range }] },
      };
      return void (await db.commit(programs[r.value]));
    }
    case "named": {
      const { key } = r;
      const given = { ...keyed, ...(r.if_version && { ifVersion: r.if_version }) };
      const ttl = 3_600_000;
      const bounded = { by: -2, initial: 3, min: 0, max: 9, ttl };
      const range = { prefix: `${key}/`, limit: 5 };
      const program = {
        compare: [{ key, value: "5" }, { range, absent: true }],
        then: [{ increment: key, ...bounded }, { put: `${key}/a`, value: "", ttl }, { getRange: range }],
        otherwise: [{ delete: key }],
      };
      const calls = {
        put: () => db.put(key, "1", { ttl, ifAbsent: r.if_absent, ...given }),
        delete: () => db.delete(key, given),
        increment: () => db.increment(key, given),
        "bounded increment": () => db.increment(key, { ...bounded, ...given }),
        transaction: () => db.commit(program, given),
      };
      return void (await calls[r.value]());
    }
    case "edge":
      return { value: (await edgeCall(db, r.value, (await db.get(r.key)).json()))?.join(" ") };
    case "watch":
      for await (const { changes } of db.watch(r.key, { relist: true })) {
        for (const { key, entry } of changes) send({ key, value: entry?.text(), deleted: !entry });
      }
      throw new Error("the watch has ended");
    case "lease": {
      const hold = async (lease) => {
        leases.set(r.tenant, lease);
        send({ value: String(lease.token) });
        await once(lease.signal, "abort");
        send({});
      };
      return db.lease(r.key, hold, { ttl: r.millis });
    }
    case "held":
      try {
        leases.get(r.tenant).check();
        return { held: true };
      } catch {
        return { held: false };
      }
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const r = JSON.parse(line);
  const send = (reply) => console.log(JSON.stringify({ id: r.id, ...reply }));
  run(r, send).then(send, (error) => send({ error: String(error), reason: error.reason, outcome: error.outcome }));
}
process.exit();
