// The conditions of a query, as { field, operator, json }. A value stays JSON text from the keyboard to the
// coordinator, because a JavaScript number would round it.
import { invisible, visible } from './dom.js';
import { isJSON, tokensOf, withEscapes } from './json.js';

const listItem = /\s*("(?:[^"\\]|\\.)*"|[^,]*?)\s*,/gsy;
const indexedOperators = ['=', 'in', '<', '<=', '>', '>=', 'starts_with'];
const textOperators = ['starts_with', 'ends_with', 'contains'];
// A name in a path can be quoted, as in votes["a.b"]. It may then have any character.
const quotedName = String.raw`\["(?:[^"\\]|\\.)*"\]`;
const listedField = new RegExp(`(?:${quotedName}|[^,])+`, 'g');
const arrayAndMember = new RegExp(String.raw`^((?:${quotedName}|[^[])+)\[\]\.?(.*)$`, 's');
// These would be compared as text, and so match the wrong documents without any error.
const nearTime = /^\d{4}-\d\d-\d\d \d\d:(?![\d:.]+(Z|[+-][\d:]+)$)/;
const nearNumber = /^-?(\.\d+|\d+\.)$/;

// parseCondition returns the condition that somebody has typed, or throws an error that says what to change.
export function parseCondition(field, operator, typed) {
  if (!field) throw new Error('A condition needs a field, such as status or address.city.');
  const name = visible(field);
  if (operator !== 'in' && operator !== 'not_in') {
    return { field, operator, json: parseValue(name, typed.trim(), textOperators.includes(operator)) };
  }
  const items = [...`${typed.trim().replace(/^\[(.*)\]$/s, '$1')},`.matchAll(listItem)];
  return { field, operator, json: `[${items.map(([, item]) => parseValue(name, item)).join(',')}]` };
}

// parseValue takes a number, true, false, null or a quoted text as JSON, and anything else as text.
function parseValue(name, typed, mustBeText) {
  if (!typed) throw new Error(`A value for ${name} is missing. For empty text, type "".`);
  if (typed[0] === '"' && !isJSON(typed)) {
    throw new Error(`The quotes in the value for ${name} do not match. Within quotes, type \\" for " and \\\\ for \\.`);
  }
  if (!mustBeText && (nearTime.test(typed) || nearNumber.test(typed))) {
    const example = nearTime.test(typed) ? 'a time as 2026-05-01T12:00:00Z' : 'a number as 0.5';
    throw new Error(`For ${name}, type ${example}. If you mean text, put it in quotes.`);
  }
  const isLiteral = !mustBeText && !/^[{[]/.test(typed) && isJSON(typed);
  const json = typed[0] === '"' || isLiteral ? typed : JSON.stringify(typed);
  // The command line must show all that it does.
  return withEscapes(json, invisible);
}

// splitFields returns the fields of a list with commas between.
export const splitFields = (text) => (text.match(listedField) ?? []).map((field) => field.trim()).filter(Boolean);

// checkDistinct throws an error if a field would have to be two values at once.
export function checkDistinct({ conditions, match }) {
  const fixed = conditions.filter((c) => c.operator === '=' && !arrayAndMember.test(c.field)).map((c) => c.field);
  const twin = match !== 'any' && fixed.find((field, i) => fixed.indexOf(field) < i);
  if (twin) throw new Error(`${visible(twin)} has "is" twice. For either value, use "is one of".`);
}

// combine returns the conditions of a question that must all hold. Beside plain ones, those are { or } with
// alternatives, and { field, some } with the conditions on one element of an array.
export function combine({ conditions, match }) {
  if (match === 'any' && conditions.length > 1) return [{ or: conditions }];
  if (match !== 'element') return conditions;
  const all = [];
  for (const condition of conditions) {
    const [, field, member] = condition.field.match(arrayAndMember) ?? [];
    const element = { ...condition, field: member }, group = all.find((c) => c.some && c.field === field);
    if (group) group.some.push(element);
    else all.push(field ? { field, some: [element] } : condition);
  }
  return all;
}

// hintFor explains why some conditions may match nothing, or returns ''. Postal codes and ids are often text.
export function hintFor(conditions) {
  for (const { field, json } of conditions) {
    if (/ or /i.test(json)) return 'For either of several values, use "is one of", with commas between them.';
    const literal = tokensOf(json).find((token) => /^(-?\d|true|false)/.test(token));
    if (literal) return `If ${visible(field)} is stored as text, put the value in quotes: "${literal}".`;
  }
  return '';
}

// whereOf returns the JSON list for a result of combine.
export const whereOf = (conditions) => `[${conditions.map(conditionJSON).join(',')}]`;

function conditionJSON({ field, operator, json, or, some }) {
  if (or) return `{"or":[${or.map((alternative) => whereOf([alternative])).join(',')}]}`;
  return `[${JSON.stringify(field)},${some ? `"some",${whereOf(some)}` : `"${operator}",${json},"nullable"`}]`;
}

// countsAll reports whether a question has nothing by which an index could list keys. Any index can still count them.
export const countsAll = ({ conditions, orderBy, scan }) => !conditions.length && !orderBy.length && !scan;

// whyNoIndex says in the words of the filter bar why no index could serve a question, or returns ''.
export function whyNoIndex(question) {
  const { orderBy } = question, all = combine(question);
  if (countsAll(question)) return 'To count without a condition, this folder needs an index of its own.';
  if (new Set(orderBy.map((field) => field[0] === '-')).size > 1) return 'No index orders in two directions.';
  if (orderBy.length || all.some((c) => indexedOperators.includes(c.operator))) return '';
  if (all[0].or) return 'No index serves "match any". For either of several values of one field, use "is one of".';
  if (all.some((c) => c.some)) return 'No index serves "all, in one element" alone. Add a condition on another field.';
  return 'An index needs a condition with "is", "is one of", "starts with", <, ≤, > or ≥, or a field to order by.';
}
