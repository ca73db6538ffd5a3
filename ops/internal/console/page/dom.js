// What all parts of the page need: elements and formats. Elements are built from text,
// never from markup, because names come from outside.

export const $ = (id) => document.getElementById(id);

export function element(name, attributes = {}, ...children) {
  const e = document.createElement(name);
  for (const [k, v] of Object.entries(attributes)) if (v !== undefined) e.setAttribute(k, v);
  e.append(...children.map((c) => c ?? ''));
  return e;
}

export const notify = (text) => $('notice').replaceChildren(element('p', {}, text));

// row returns a row of a table. A cell is a text, or [text, class]. Each cell gets the
// title of its column, which narrow screens show next to it.
export function row(table, cells, attributes) {
  return element('tr', attributes, ...cells.map((cell, i) => {
    const [text, style = ''] = Array.isArray(cell) ? cell : [cell], title = table.tHead.rows[0].cells[i];
    return element('td', { class: `${title.className} ${style}`.trim(), 'data-title': title.textContent }, text);
  }));
}

// line returns a row with one cell.
export const line = (table, text, style) =>
  element('tr', { class: 'line' }, element('td', { colspan: table.tHead.rows[0].cells.length, class: style }, text));

// Persian words and emoji have joiners between their characters, which are a part of the spelling.
const joinable = String.raw`[^\0-\u024f\p{C}\p{Z}]`, joiner = String.raw`(?<=${joinable})[\u200c\u200d]${joinable}`;
export const invisible = new RegExp(String.raw`(?!${joiner})[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]`, 'gu');
const falseEscape = String.raw`\\(?=x[0-7][0-9a-f]|u\{[0-9a-f]{2,5}\})`;
const ambiguous = new RegExp(`${invisible.source}|${falseEscape}`, 'gu');
// misleading has what no prose needs: control characters other than white space, and those that reverse letters.
export const misleading = /[^\P{Cc}\t\n\r]|[\u202d\u202e]/gu;

function escape(c) {
  const code = c.codePointAt().toString(16).padStart(2, '0');
  return c < '\x80' ? `\\x${code}` : `\\u{${code}}`;
}

// readable returns a value's text for reading. Unlike a key, nobody has to type it again, so it needs few escapes.
export const readable = (text) => text.replace(misleading, escape);

// retypable is readable for a text that somebody edits. fromVisible is its inverse.
export const retypable = (text) => text.replace(new RegExp(`${misleading.source}|${falseEscape}`, 'gu'), escape);

// visible writes the control characters of a key as \xNN, and other invisible ones as \u{NNNN}. fromVisible is its
// inverse. A browser hides such characters or lets them reverse the text, and a text field drops line breaks.
export const visible = (key) => key.replace(ambiguous, escape);
export const fromVisible = (text) =>
  text.replace(/\\x([0-7][0-9a-f])|\\u\{([0-9a-f]{2,5})\}/g,
    (_, ascii, other) => String.fromCodePoint(parseInt(ascii ?? other, 16)));

export function number(n) {
  const a = Math.abs(n);
  for (const [size, unit] of [[1e9, ' G'], [1e6, ' M'], [1e4, ' k']]) {
    if (a >= size) return (n / (size === 1e4 ? 1e3 : size)).toFixed(1) + unit;
  }
  if (a >= 100 || Number.isInteger(n)) return n.toFixed(0);
  return n.toFixed(a >= 10 ? 1 : 2);
}

// count formats a whole number exactly.
export const count = (n) => n.toLocaleString('en-GB');

export const bytes = (n) => number(n) + (n < 1e4 ? ' B' : 'B'); // number has added a letter

// duration formats seconds; 0 means that there is none.
export function duration(seconds) {
  if (!seconds) return '–';
  if (seconds < 1e-3) return (seconds * 1e6).toFixed(0) + ' µs';
  if (seconds < 1) return (seconds * 1e3).toFixed(seconds < 0.01 ? 1 : 0) + ' ms';
  if (seconds < 120) return seconds.toFixed(seconds < 10 ? 1 : 0) + ' s';
  if (seconds < 7200) return (seconds / 60).toFixed(0) + ' min';
  if (seconds < 172800) return (seconds / 3600).toFixed(1) + ' h';
  return (seconds / 86400).toFixed(1) + ' d';
}

export const clock = (millis, seconds = true) =>
  new Date(millis).toLocaleTimeString('en-GB', {
    hour: '2-digit', minute: '2-digit', ...(seconds && { second: '2-digit' }),
  });

// day formats a date as 2030-01-31, in the time zone of the browser.
const day = (millis) => new Date(millis).toLocaleDateString('sv-SE');

export const dayAndClock = (millis) => `${day(millis)} ${clock(millis)}`;

// moment returns an element with a time of today, or with the date of another day. Its tooltip has both.
export const moment = (millis) =>
  element('time', { datetime: new Date(millis).toISOString(), title: dayAndClock(millis) },
    day(millis) === day(Date.now()) ? clock(millis) : day(millis));

// timeLeft formats the time until an expiry, by the clock of the browser.
export const timeLeft = (millis) => (millis ? duration(Math.max((millis - Date.now()) / 1000, 1)) : '–');

export const limits = (l) => [
  l.operations > 0 && `${number(l.operations)} operations/s`, l.bytes > 0 && `${bytes(l.bytes)}/s`,
  l.concurrency > 0 && `${number(l.concurrency)} at once`, l.stored > 0 && `${bytes(l.stored)} stored`,
].filter(Boolean).join(', ') || 'none';
