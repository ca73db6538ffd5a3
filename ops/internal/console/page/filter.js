// The filter bar. Its conditions contain values, so the address has only their id, and they end with their folder.
// The tab keeps them until somebody signs out.
import { checkDistinct, parseCondition, splitFields } from './conditions.js';
import { queryFields } from './documents.js';
import { $, element, fromVisible, visible } from './dom.js';
import { endListing, forgetListing, list, listAgain, listedAfter } from './listing.js';
import { endMatches, findAgain, isPaused, showMatches, turnMatches } from './matches.js';
import { firstPage, hidePages } from './pages.js';

const form = $('query');
const emptyBar = { rows: [['', '=', '']], match: 'all', order: '', reverse: false };
// Each filter has its bar, whether it scans, and the position of the furthest page that was shown.
const filters = new Map();
let place;
let shownId; // The id of the filter that is shown, if any.

export const filterOf = (id) => filters.get(id) ?? JSON.parse(sessionStorage.getItem(`filter ${id}`));

function keep(id, filter) {
  filters.set(id, filter);
  try {
    sessionStorage.setItem(`filter ${id}`, JSON.stringify(filter));
  } catch {
    // If the storage is full, the filter still works, and only a reload loses it.
  }
}

// browse shows a place after some rows, with the filter of an id, if any. Without anew, it keeps what fits.
export function browse(next, id, before, anew) {
  const filter = id && filterOf(id);
  if (anew || place?.id !== next.id || id !== shownId) {
    enter(next, id);
    fillBar(filter ? filter.bar : emptyBar);
    if (filter) find(filter, positionIn(filter, before));
  }
  if (filter) turnMatches(positionIn(filter, before));
  else if (listedAfter() !== before) list(place, offer, { before });
}

// enter ends what the card shows of the previous place.
function enter(next, id) {
  if (place?.tenant !== next.tenant) endListing(); // The path names the new tenant at once.
  form.hidden ||= place?.id !== next.id;
  $('clear').hidden = !id;
  place = next;
  shownId = id;
  endMatches();
  forgetListing();
  hidePages(); // Until the listing arrives, the buttons would turn the pages of the previous place.
}

// positionIn returns the last page of a filter that is known to begin after at most so many rows.
function positionIn({ furthest }, before) {
  let position = furthest;
  while (position.before > before) position = position.previous;
  return position;
}

function readBar() {
  const rows = [...$('conditions').children].map((row) => fieldsOf(row).map((field) => field.value));
  const { match, order, reverse } = form.elements;
  return { rows, match: match.value, order: order.value, reverse: reverse.checked };
}

const barHas = (bar) => JSON.stringify(bar) === JSON.stringify(readBar());

function fillBar(bar) {
  if (barHas(bar)) return; // New fields would take the focus from somebody who has pressed Enter in one.
  $('conditions').replaceChildren();
  for (const texts of bar.rows) {
    fieldsOf(addCondition()).forEach((field, i) => (field.value = texts[i]));
  }
  form.elements.match.value = bar.match;
  form.elements.order.value = bar.order;
  form.elements.reverse.checked = bar.reverse;
}

// showNoPlace replaces the filter and the rows by the reason why a search has found no place to list.
export function showNoPlace(reason) {
  endListing();
  endMatches();
  form.hidden = true;
  $('browse-error').textContent = reason;
}

// refreshRows shows the same page again, after one of its keys has changed.
export const refreshRows = () => (shownId ? findAgain() : listAgain());

// renewRows is refreshRows for rows that are merely old. That is no reason to resume a query which was stopped.
export const renewRows = () => !isPaused() && refreshRows();

function offer(folders, entries) {
  const { leases, range, readable } = place;
  const mayHaveDocuments = entries.some((e) => e.fields) || (folders.length > 0 && range.prefix !== '');
  const isOneKey = entries.length === 1 && entries[0].key === range.prefix;
  const hasBounds = !!(range.start || range.end); // A query has none, and would show keys beyond them.
  form.hidden = leases || !readable || !mayHaveDocuments || isOneKey || hasBounds;
  $('field-names').replaceChildren(...queryFields(entries).map((f) => element('option', { value: visible(f) })));
}

const fieldsOf = (row) => [...row.querySelectorAll('input, select')];

function addCondition() {
  $('conditions').append($('condition').content.cloneNode(true));
  return $('conditions').lastElementChild;
}

const conditionsOf = (rows) => rows.filter(([field, , value]) => field || value)
  .map(([field, operator, value]) => parseCondition(fromVisible(field.trim()), operator, value));

function find({ bar: { rows, match, order, reverse }, scan }, position) {
  form.hidden = false;
  endListing();
  const orderBy = splitFields(order).map(fromVisible);
  try {
    const { tenant, range: { prefix } } = place;
    const question = { tenant, prefix, conditions: conditionsOf(rows), match, orderBy, reverse, scan };
    checkDistinct(question);
    showMatches(place, question, position, turnTo);
  } catch (error) {
    $('browse-error').textContent = error.message;
  }
}

function turnTo(position) {
  const filter = filterOf(shownId), known = positionIn(filter, position.before);
  // A known page keeps the later ones, which the history may still lead to.
  if (known.before !== position.before || known.token !== position.token) {
    keep(shownId, { ...filter, furthest: position });
  }
  place.goTo({ skip: position.before });
}

// submit goes to the filter in the bar. It closes the card, whose key would pass for a match.
function submit(scan) {
  const id = Math.random().toString(36).slice(2), last = shownId && filterOf(shownId);
  const repeats = !!last && last.scan === scan && barHas(last.bar);
  keep(id, { bar: readBar(), scan, furthest: firstPage });
  place.goTo({ filter: id, skip: '', key: '', new: '' }, repeats);
}

form.addEventListener('submit', (event) => {
  event.preventDefault();
  submit(false);
});
$('scan').addEventListener('click', () => {
  $('find').focus();
  submit(true);
});
$('clear').addEventListener('click', () => {
  place.goTo({ filter: '', skip: '' });
  form.elements.field.focus();
});
$('add-condition').addEventListener('click', () => addCondition().querySelector('input').focus());
$('conditions').addEventListener('click', ({ target }) => {
  if (!target.matches('button')) return;
  target.parentElement.remove();
  const last = $('conditions').lastElementChild ?? addCondition();
  last.querySelector('input').focus();
});
