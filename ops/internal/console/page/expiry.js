// The time that somebody types for a key's expiry, such as 90s, 1h 30min or 7d.

const second = 1000, minute = 60 * second, hour = 60 * minute, day = 24 * hour, maxDays = 3650;
const units = new Map([
  [1, 'ms'], [second, 's sec second seconds'], [minute, 'm min minute minutes'], [hour, 'h hour hours'],
  [day, 'd day days'], [7 * day, 'w week weeks'],
].flatMap(([millis, names]) => names.split(' ').map((name) => [name, millis])));
const term = /(\d+(?:\.\d+)?) *([a-z]+) */g;

// parseExpiry returns the milliseconds of a typed time, or throws an error that says what to change.
export function parseExpiry(typed) {
  const text = typed.toLowerCase(), terms = [...text.matchAll(term)];
  if (text.replace(term, '') || !terms.every(([, , unit]) => units.has(unit))) {
    throw new Error('Type the expiry as a number with a unit, such as 90s, 15min, 24h or 7d, or type never.');
  }
  // Whoever means months would lose the key within minutes.
  if (terms.length === 1 && terms[0][2] === 'm') {
    throw new Error(`The expiry ${typed} could mean minutes or months. Type ${terms[0][1]}min, or a number of days.`);
  }
  const millis = Math.round(terms.reduce((sum, [, amount, unit]) => sum + amount * units.get(unit), 0));
  if (!millis || millis > maxDays * day) throw new Error(`Type an expiry above 0 and up to ${maxDays}d, or never.`);
  return millis;
}
