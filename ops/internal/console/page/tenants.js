// The table of tenants. The coordinator's state has only the first ones, and a search finds the others.
import { query, read, signedOut } from './api.js';
import { $, bytes, element, limits, line, number, row } from './dom.js';
import { grantsOf } from './grants.js';
import { currentView, go, goTyped, link, linkWith, state } from './views.js';

const table = $('tenants'), search = $('tenant-search'), maxTenants = 100, searchPause = 5000;
let manages, first, drawn;
let searching, nextSearch;

export function offerTenantButtons(permitted) {
  manages = permitted;
}

// showTenants shows the search and the selection of the address, or without a state ends the search.
export function showTenants(at) {
  endSearch();
  if (!at) return;
  search.value = at.search ?? '';
  markSelection();
  find();
}

function endSearch() {
  searching = undefined;
  clearTimeout(nextSearch);
}

function markSelection() {
  const { tenant } = state();
  for (const tr of table.tBodies[0].rows) tr.ariaCurrent = tenant && tr.dataset.tenant === tenant ? 'true' : null;
}

// showFirstTenants takes the tenants of the coordinator's state.
export function showFirstTenants(tenants) {
  first = tenants;
  if (!search.value) draw(first);
}

// revealTenant selects a tenant which has just changed, and makes sure that it has a row.
export function revealTenant(id) {
  if (currentView() !== 'tenants') return;
  const hasRow = search.value ? id.includes(search.value) : first?.length < maxTenants || isAmongFirst(id);
  go(linkWith({ search: hasRow ? search.value : id, tenant: id }));
}

// A tenant that is known only from its traffic has no replication factor, and no settings.
const isAmongFirst = (id) => first?.some((t) => t.id === id && t.replication_factor);

async function find() {
  const asked = searching = { search: search.value };
  if (!asked.search) {
    $('tenants-error').textContent = '';
    if (first) draw(first);
    return;
  }

  // A search reads the records of all tenants, so a page that nobody sees sends none.
  if (!document.hidden && !signedOut()) {
    const found = await read(`console/tenants?${query(asked)}`).catch((error) => ({ error: error.message }));
    if (asked !== searching) return;
    $('tenants-error').textContent = found.error ?? '';
    if (!found.error) draw(found.tenants ?? []);
  }
  nextSearch = setTimeout(find, searchPause);
}

function draw(tenants) {
  // New rows would end the selection of somebody who copies from them.
  const text = JSON.stringify([!search.value, tenants]);
  if (text === drawn) return;
  drawn = text;

  const controlName = (control) => `${control.tagName} ${control.closest('tr').dataset.tenant}`;
  const focused = table.tBodies[0].contains(document.activeElement) && controlName(document.activeElement);
  const busiestFirst = (a, b) => (b.reads + b.writes) - (a.reads + a.writes) || a.id.localeCompare(b.id);
  table.tBodies[0].replaceChildren(...[...tenants].sort(busiestFirst).map(rowOf));
  const none = search.value ? 'no name has this text' : 'none yet; create one with: coordinator tenant create NAME';
  if (!tenants.length) table.tBodies[0].append(line(table, none, 'dim'));
  if (tenants.length >= maxTenants) table.tBodies[0].append(line(table, 'search to find further tenants', 'dim'));
  markSelection();
  [...table.querySelectorAll('a, button')].find((c) => controlName(c) === focused)?.focus({ preventScroll: true });
}

function rowOf(t) {
  const name = grantsOf(t.id).length ? element('a', { href: link('data', { tenant: t.id }) }, t.id) : t.id;
  const inForce = manages
    ? element('button', { class: 'cell', 'aria-label': `${limits(t.limits)}: edit ${t.id}` }, limits(t.limits))
    : limits(t.limits);
  const settings = [t.closed && 'closed', t.frozen && 'frozen', t.audit && 'audit'].filter(Boolean).join(', ');
  return row(table, [
    name, ...[t.stored, t.overhead].map((size) => (t.stored < 0 ? '–' : bytes(size))),
    t.replication_factor || '–', t.partition_by || '–', number(t.reads), number(t.writes),
    [number(t.failed), t.failed ? 'bad' : ''], [number(t.rejected), t.rejected ? 'warn' : ''],
    [settings || '–', t.closed || t.frozen ? 'warn' : ''], t.replication_factor ? inForce : '–',
  ], { 'data-tenant': t.id });
}

search.addEventListener('input', () => {
  endSearch();
  nextSearch = setTimeout(() => goTyped(linkWith({ search: search.value })), 250);
});
