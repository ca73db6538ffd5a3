// Finds out which stored names a spelling means, by looking at the keys that exist.
// probe(prefix) returns the first name with a prefix, undefined if there is none, or '' if it cannot tell.
import { encodePart } from './parts.js';
import { cutSegment, integersAndTimes, readings } from './spelling.js';

const maxProbes = 40;

// findPrefixes returns the readings of a spelling with which keys begin, as { prefix, isKey }, the likeliest first.
// If no key begins with any, it returns the one that gets furthest.
export async function findPrefixes(spelling, probe) {
  const found = new Map();
  let probesLeft = maxProbes, furthest = spelling;
  const firstName = (prefix) => (probesLeft-- > 0 ? probe(prefix) : undefined);

  async function consider(prefix) {
    const first = await firstName(prefix);
    if (first !== undefined) found.set(prefix, { prefix, isKey: first === prefix, distance: distance(prefix, first) });
  }

  async function descend(folder, text) {
    const [segment, rest] = cutSegment(text), stored = readings(segment, rest === undefined);
    if (rest === undefined) {
      for (const name of stored) await consider(folder + name);
      return;
    }

    for (const name of stored) {
      const inner = `${folder}${name}/`;
      if (stored.length > 1 && await firstName(inner) === undefined) continue;
      furthest = inner + rest;
      await descend(inner, rest);
    }
    // People do not quote a text such as Biel/Bienne.
    if (rest) await consider(folder + encodePart({ text }));
  }

  await descend('', spelling);
  return found.size ? [...found.values()].sort((a, b) => a.distance - b.distance) : [{ prefix: furthest }];
}

// distance is least for a whole key or folder. So ticket/16 means the ticket, although ticket/160.pdf exists.
function distance(prefix, first) {
  if (first === prefix || first.startsWith(`${prefix}/`)) return 0;
  return first ? 1 : 2;
}

// findBound returns the stored form of a range's bound, which need not exist. Its first part that is no folder decides
// where it sorts. That part is taken for an integer or a time if its folder has such parts.
export async function findBound(spelling, probe) {
  const [{ prefix }] = await findPrefixes(spelling, probe);
  const rest = prefix.split('/');
  let folder = '';
  while (rest.length > 1 && await probe(`${folder}${rest[0]}/`) !== undefined) folder += `${rest.shift()}/`;

  for (const part of integersAndTimes(rest[0], rest.length === 1)) {
    if (await probe(folder + part[0])) return folder + [part, ...rest.slice(1)].join('/');
  }
  return prefix;
}
