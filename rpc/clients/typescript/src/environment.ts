import { existsSync, readFileSync } from "node:fs";
import { invalid } from "./errors.js";
import type { ClientOptions } from "./options.js";

/** Completes options without addresses. The environment's token must not reach another cluster. */
export function withEnvironment(options: ClientOptions): ClientOptions {
  if (options.addresses !== undefined) return options;
  const variable = (name: string) => process.env[`COORDINATOR_${name}`] || undefined;
  const { tenant = variable("TENANT"), token = variable("TOKEN"), ca = variable("CA") } = options;
  return { ...options, addresses: variable("HTTP_ADDR") ?? "127.0.0.1:50080", tenant, token, ca };
}

/** Returns the text of an option that is PEM, or the path of a PEM file. */
export function pemOf(name: string, given: string | Uint8Array | undefined): string | undefined {
  if (given === undefined) return undefined;
  let text = Buffer.from(given).toString();
  if (!text.includes("-----BEGIN") && existsSync(text)) text = readFileSync(text, "utf8");
  if (!text.includes("-----BEGIN")) throw invalid(`${name} is neither PEM nor the path of a PEM file`);
  return text;
}
