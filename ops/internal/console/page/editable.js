// A value as the editor shows it, and back. A document of one line is indented, and characters that would mislead are
// escapes. What nobody has touched gets its stored bytes again, because an application may compare or sign them.
import { originsOf } from './diff.js';
import { fromVisible, invisible, misleading, retypable } from './dom.js';
import { formatJSON, isDocument, legible, tokensOf, withEscapes } from './json.js';

const maxIndented = 100_000;
const jsonEscape = /\\u[dD][89abAB]..\\u[dD][c-fC-F]..|\\u....|\\./g;

const isCompact = (text) => text.length <= maxIndented && !/[\r\n]/.test(text.trim()) && isDocument(text);
const needsEscapes = (text) => text.search(misleading) >= 0 && !isCompact(text);

export function toEditable(text) {
  if (needsEscapes(text)) return retypable(text);
  if (!isCompact(text)) return text;
  return formatJSON(text).textContent.replace(/[^\n]+/g, (line) => withEscapes(line, invisible));
}

// noteOn says how the editor's text differs from the stored one, or returns ''.
export function noteOn(text) {
  if (needsEscapes(text)) return 'An escape such as \\u{202e} is stored as the character that it stands for.';
  return isCompact(text) ? 'Indented for reading. It is stored in one line, as before.' : '';
}

export const withoutEscapes = (original, typed) => (needsEscapes(original) ? fromVisible(typed) : typed);

// fromEditable returns the text to store for an edit of toEditable(original).
export const fromEditable = (original, typed) =>
  (isCompact(original) && isDocument(typed) ? inStyleOf(original, typed) : withoutEscapes(original, typed));

// inStyleOf gives each token of a document the bytes that it has in the original, and new ones the original's habits.
function inStyleOf(original, typed) {
  const old = tokensOf(original), tokens = tokensOf(typed), origins = originsOf(old.map(legible), tokens.map(legible));

  const escapes = new Map((original.match(jsonEscape) ?? []).map((escape) => [JSON.parse(`"${escape}"`), escape]));
  const escaped = (token) =>
    (token[0] === '"' ? token.replace(/\\u....|\\.|[^"]/gu, (c) => escapes.get(c) ?? c) : token);

  const gaps = gapsOf(original, old), usual = new Map(gaps.map((gap, i) => [kindOfGap(old, i), gap]));
  if (!usual.has(',')) usual.set(',', usual.get(':'));
  function gapBefore(i) {
    const kind = kindOfGap(tokens, i);
    const own = [origins[i], origins[i - 1] + 1].find((j) => j >= 0 && kindOfGap(old, j) === kind);
    return gaps[own] ?? usual.get(kind) ?? '';
  }

  return tokens.map((token, i) => gapBefore(i) + (old[origins[i]] ?? escaped(token))).join('') + gaps.at(-1);
}

// gapsOf returns the white space before each token of a text, and that after the last.
function gapsOf(text, tokens) {
  let end = 0;
  const gaps = tokens.map((token) => {
    const gap = text.slice(end, text.indexOf(token, end));
    end += gap.length + token.length;
    return gap;
  });
  return [...gaps, text.slice(end)];
}

// kindOfGap names the white space before a token by the sign to which it belongs.
function kindOfGap(tokens, i) {
  if (i === 0) return 'first';
  return /^[:,{[]$/.test(tokens[i - 1]) ? tokens[i - 1] : `before ${tokens[i]}`;
}
