// The filter bar. Its conditions contain values, so they are never part of a link, and end with their folder.
// The tab keeps them until somebody signs out, and an entry of its history has only their id.
import { checkDistinct, parseCondition, splitFields } from './conditions.js';
import { queryFields } from './documents.js';
import { $, element, fromVisible, visible } from './dom.js';
import { endListing, forgetListing, list, listAgain, listedAfter } from './listing.js';
import { endMatches, findAgain, isPaused, showMatches } from './matches.js';
import { firstPage, hidePages } from './pages.js';

const form = $('query');
let place;
let filter; // The id of the filter that is shown, if any.

// browse shows a place after some rows, or with the filter of the history's entry. Without anew, it keeps what fits.
export function browse(next, before, anew) {
  const moves = anew || place?.id !== next.id;
  // A new entry, as for a key that was opened, keeps the filter of its folder.
  const wanted = history.state ? history.state.filter : moves ? undefined : filter;
  const kept = wanted && JSON.parse(sessionStorage.getItem(wanted));
  if (moves || wanted !== filter) {
    enter(next);
    if (kept) restore(wanted, kept);
  }
  setFilter(filter);
  if (!filter && listedAfter() !== before) list(place, offer, { before });
}

// enter empties the bar, and ends what the card shows of the previous place.
function enter(next) {
  if (place?.tenant !== next.tenant) endListing(); // The path names the new tenant at once.
  form.hidden ||= place?.id !== next.id;
  place = next;
  filter = undefined;
  form.reset();
  $('conditions').replaceChildren();
  addCondition();
  endMatches();
  forgetListing();
  hidePages(); // Until the listing arrives, the buttons would turn the pages of the previous place.
}

function restore(id, { rows, match, order, reverse, scan, position }) {
  $('conditions').replaceChildren();
  for (const texts of rows) {
    fieldsOf(addCondition()).forEach((field, i) => (field.value = texts[i]));
  }
  form.elements.match.value = match;
  form.elements.order.value = order;
  form.elements.reverse.checked = reverse;
  form.hidden = false;
  find(scan, id, position);
}

// showNoPlace replaces the filter and the rows by the reason why a search has found no place to list.
export function showNoPlace(reason) {
  endListing();
  endMatches();
  form.hidden = true;
  $('browse-error').textContent = reason;
}

// refreshRows shows the same page again, after one of its keys has changed.
export const refreshRows = () => (filter ? findAgain() : listAgain());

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

function setFilter(id) {
  filter = id;
  $('clear').hidden = !id;
  history.replaceState({ filter }, '');
}

const fieldsOf = (row) => [...row.querySelectorAll('input, select')];

function addCondition() {
  $('conditions').append($('condition').content.cloneNode(true));
  return $('conditions').lastElementChild;
}

const conditionsOf = (rows) => rows.filter(([field, , value]) => field || value)
  .map(([field, operator, value]) => parseCondition(fromVisible(field.trim()), operator, value));

function find(scan, id = `filter ${Math.random()}`, position = firstPage) {
  const rows = [...$('conditions').children].map((row) => fieldsOf(row).map((field) => field.value));
  const match = form.elements.match.value, order = form.elements.order.value, reverse = form.elements.reverse.checked;
  function keep(at) {
    try {
      sessionStorage.setItem(id, JSON.stringify({ rows, match, order, reverse, scan, position: at }));
    } catch {
      // If the storage is full, the filter still works, and only a reload loses it.
    }
  }

  endListing();
  endMatches();
  setFilter(id);
  keep(position);
  const orderBy = splitFields(order).map(fromVisible);
  try {
    const { tenant, range: { prefix } } = place;
    const question = { tenant, prefix, conditions: conditionsOf(rows), match, orderBy, reverse, scan };
    checkDistinct(question);
    showMatches(place, question, position, keep);
  } catch (error) {
    $('browse-error').textContent = error.message;
  }
}

form.addEventListener('submit', (event) => {
  event.preventDefault();
  find(false);
  place.onTurn(0);
});
$('scan').addEventListener('click', () => {
  $('find').focus();
  find(true);
});
$('clear').addEventListener('click', () => {
  setFilter(undefined);
  browse(place, 0, true);
  form.elements.field.focus();
});
$('add-condition').addEventListener('click', () => addCondition().querySelector('input').focus());
$('conditions').addEventListener('click', ({ target }) => {
  if (!target.matches('button')) return;
  target.parentElement.remove();
  const last = $('conditions').lastElementChild ?? addCondition();
  last.querySelector('input').focus();
});
