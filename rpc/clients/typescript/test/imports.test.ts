import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import test from "node:test";

// The test reads the sources, because the compiler drops the imports of types.
const sources = new URL("../../src/", import.meta.url);

function importsOf(file: string): string[] {
  const text = readFileSync(new URL(file, sources), "utf8");
  return [...text.matchAll(/(?:from |import[ (])"\.\/(.+?)\.js"/g)].map((match) => `${match[1]}.ts`);
}

test("the imports of the client have no cycle", () => {
  assert.ok(importsOf("index.ts").includes("client.ts"), "the test does not recognize imports");

  const acyclic = new Set<string>();
  function visit(file: string, importers: string[]): void {
    if (acyclic.has(file)) return;
    const path = [...importers, file];
    assert.ok(!importers.includes(file), `import cycle: ${path.slice(path.indexOf(file)).join(" -> ")}`);
    for (const imported of importsOf(file)) visit(imported, path);
    acyclic.add(file);
  }
  for (const file of readdirSync(sources)) visit(file, []);
});
