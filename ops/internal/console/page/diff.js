// What two lists have in common, by the greedy algorithm of Myers, "An O(ND) Difference Algorithm and Its Variations".
import { element } from './dom.js';

// The time grows with the square of the edits. Whatever follows so many counts as changed.
const maxEdits = 2000;

// originsOf returns for each item of after its index in before, or undefined if it is new.
export function originsOf(before, after) {
  // A path ends with an edit and then a run of equal items, in front of before[x] and after[y].
  function extend(previous, x, y) {
    let run = 0;
    while (x + run < before.length && before[x + run] === after[y + run]) run++;
    return { previous, x: x + run, y: y + run, run };
  }
  const further = (drops, adds) => (!adds || drops?.x >= adds.x
    ? extend(drops, drops.x + 1, drops.y) : extend(adds, adds.x, adds.y + 1));
  const isComplete = ({ x, y }) => x >= before.length && y >= after.length;

  // Each round allows one more edit, and keeps the longest path for each difference between x and y.
  let paths = [extend(undefined, 0, 0)];
  while (!paths.some(isComplete) && paths.length <= maxEdits) {
    paths = [...paths, undefined].map((path, i, last) => further(last[i - 1], path));
  }

  const origins = after.map(() => undefined);
  const best = paths.find(isComplete) ?? paths.reduce((a, b) => (b.x + b.y > a.x + a.y ? b : a));
  for (let path = best; path; path = path.previous) {
    for (let i = 1; i <= path.run; i++) origins[path.y - i] = path.x - i;
  }
  return origins;
}

// differences returns the lines of two texts as elements: del for those only before, and ins for those only after.
export function differences(before, after) {
  const out = new DocumentFragment();
  let next = 0, added = [];
  function appendChanges(end) {
    for (const text of before.slice(next, end)) out.append(element('del', {}, text));
    for (const text of added) out.append(element('ins', {}, text));
    next = end + 1;
    added = [];
  }

  for (const [i, origin] of originsOf(before, after).entries()) {
    if (origin === undefined) {
      added.push(after[i]);
      continue;
    }
    appendChanges(origin);
    out.append(element('span', {}, after[i]));
  }
  appendChanges(before.length);
  return out;
}
