// The filter bar. Its conditions contain values, so they are never part of a link, and end with their folder.
import { parseCondition } from './conditions.js';
import { queryFields } from './documents.js';
import { $, element, fromVisible, visible } from './dom.js';
import { endListing, list, listAgain } from './listing.js';
import { endMatches, findAgain, showMatches } from './matches.js';
import { hidePages } from './pages.js';

const form = $('query');
let place, filtering;

// browse lists a place, and offers a filter for it.
export function browse(next) {
  const keepsBar = place?.id === next.id;
  if (place?.tenant !== next.tenant) endListing(); // The path names the new tenant at once.
  place = next;
  form.hidden ||= !keepsBar;
  form.reset();
  $('conditions').replaceChildren();
  addCondition();
  setFiltering(false);
  endMatches();
  hidePages(); // Until the listing arrives, the buttons would turn the pages of the previous place.
  list(place, offer);
}

// showNoPlace replaces the filter and the rows by the reason why a search has found no place to list.
export function showNoPlace(reason) {
  endListing();
  endMatches();
  form.hidden = true;
  $('browse-error').textContent = reason;
}

// refreshRows shows the same page again, after one of its keys has changed.
export const refreshRows = () => (filtering ? findAgain() : listAgain());

function offer(folders, entries) {
  const { leases, range, readable } = place;
  const mayHaveDocuments = entries.some((e) => e.fields) || (folders.length > 0 && range.prefix !== '');
  const isOneKey = entries.length === 1 && entries[0].key === range.prefix;
  const hasBounds = !!(range.start || range.end); // A query has none, and would show keys beyond them.
  form.hidden = leases || !readable || !mayHaveDocuments || isOneKey || hasBounds;
  $('field-names').replaceChildren(...queryFields(entries).map((f) => element('option', { value: visible(f) })));
}

function setFiltering(on) {
  filtering = on;
  $('clear').hidden = !on;
}

function addCondition() {
  $('conditions').append($('condition').content.cloneNode(true));
  return $('conditions').lastElementChild;
}

function readConditions() {
  const rows = [...$('conditions').children].map((row) => [...row.querySelectorAll('input, select')]);
  return rows.filter(([field, , value]) => field.value || value.value)
    .map(([field, operator, value]) => parseCondition(fromVisible(field.value.trim()), operator.value, value.value));
}

function find(scan) {
  endListing();
  endMatches();
  setFiltering(true);
  const { order, reverse } = form.elements;
  const orderBy = order.value.split(',').map((field) => fromVisible(field.trim())).filter(Boolean);
  try {
    const { tenant, range: { prefix } } = place;
    showMatches(place, { tenant, prefix, conditions: readConditions(), orderBy, reverse: reverse.checked, scan });
  } catch (error) {
    $('browse-error').textContent = error.message;
  }
}

form.addEventListener('submit', (event) => {
  event.preventDefault();
  find(false);
});
$('scan').addEventListener('click', () => {
  form.elements.order.value = ''; // A scan has the order of the keys.
  $('find').focus();
  find(true);
});
$('clear').addEventListener('click', () => {
  browse(place);
  form.elements.field.focus();
});
$('add-condition').addEventListener('click', () => addCondition().querySelector('input').focus());
$('conditions').addEventListener('click', ({ target }) => {
  if (!target.matches('button')) return;
  target.parentElement.remove();
  const last = $('conditions').lastElementChild ?? addCondition();
  last.querySelector('input').focus();
});
