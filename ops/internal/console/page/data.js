// The data view: a tenant's folders, keys, leases, usage and hot keys, all from the HTTP API.
import { api, read, signedOut } from './api.js';
import { $, bytes, duration, element, fromVisible, limits, moment, number, row, timeLeft, visible } from './dom.js';
import { createKey, openKey } from './value.js';
import { currentView, go, link } from './views.js';

const form = $('browse'), pageSize = 50;
let session, tenants = [], typing;
let at; // The state of the view, with names in visible form.
let listing; // The question that was last asked, with the token of its next page.

const grantsOf = (tenant) => session.grants.filter((g) => g.tenant === tenant || g.tenant === '*');
const here = (change) => link('data', { ...at, ...change });
const folder = (prefix) => here({ prefix: visible(prefix), start: '', end: '', key: '' });
const readable = (prefix) => grantsOf(at.tenant).some((g) => prefix.startsWith(g.prefix));
const mayWrite = (key) => grantsOf(at.tenant).some((g) => g.write && key.startsWith(g.prefix));
const delimiter = () => (at.folders === 'none' || at.show ? '' : at.folders || '/');

export function useSession(s) {
  session = s;
  offerTenants([]);
}

// offerTenants suggests the tenants of the token, and those of the cluster that the token reaches.
export function offerTenants(ids) {
  const first = !tenants.length;
  tenants = [...new Set([...session.grants.map((g) => g.tenant), ...ids])]
    .filter((id) => id !== '*' && grantsOf(id).length);
  $('tenant-names').replaceChildren(...tenants.map((id) => element('option', { value: id })));
  if (first && tenants.length && currentView() === 'data' && !location.hash.includes('tenant=')) {
    go(location.hash, true);
  }
}

export function showData(state) {
  clearTimeout(typing);
  if (!state) return;
  at = { tenant: tenants.includes('default') ? 'default' : tenants[0] ?? 'default', ...state };
  for (const name of ['tenant', 'show', 'prefix', 'folders', 'start', 'end']) {
    form.elements[name].value = at[name] ?? '';
  }
  form.elements.reverse.checked = !!at.reverse;
  if (at.start || at.end || at.reverse) $('range').open = true;
  $('new').hidden = !grantsOf(at.tenant).some((g) => g.write);
  const question = {
    prefix: fromVisible(at.prefix ?? ''), start: fromVisible(at.start ?? ''), end: fromVisible(at.end ?? ''),
    reverse: !!at.reverse, delimiter: delimiter(), include_metadata: !at.show, page_size: pageSize,
  };
  const id = api(at.tenant, at.show, question);
  if (id !== listing?.id) {
    const inside = !!document.activeElement.closest('#keys, #path');
    listing = { id, question };
    showPath(question.prefix);
    if (inside) $('path').lastChild.focus(); // The link that had the focus goes away.
    list();
    showFigures();
  }
  markKey();
  openKey(keyOptions(fromVisible(at.key ?? '')));
}

const keyOptions = (key) => ({
  tenant: at.tenant, key, writable: mayWrite(key), replicas: session.replicas,
  done(next, changed) {
    if (!next) ((!changed && $('keys').querySelector('[aria-current]')) || $('path').lastChild).focus();
    if (changed) listing = undefined;
    go(here({ key: visible(next) }));
  },
});

function markKey() {
  for (const a of $('keys').querySelectorAll('a[data-key]')) a.ariaCurrent = a.dataset.key === at.key ? 'true' : null;
}

// parentOf returns the folder that contains the names with a prefix.
const parentOf = (prefix) => (delimiter() ? prefix.slice(0, prefix.lastIndexOf(delimiter()) + 1) : '');

function showPath(prefix) {
  $('path').replaceChildren(element('a', { href: folder('') }, at.tenant));
  let path = '';
  for (const name of parentOf(prefix).split(delimiter()).slice(0, -1)) {
    path += name + delimiter();
    $('path').append(element('a', { href: folder(path) }, visible(name || delimiter())));
  }
}

// readPage returns a page of the listing. Above the token's grants, the granted prefixes stand in for folders.
async function readPage(question) {
  const below = grantsOf(at.tenant).map((g) => g.prefix).filter((p) => p.startsWith(question.prefix));
  if (!readable(question.prefix) && below.length) return { prefixes: [...new Set(below)].sort(), granted: true };
  const { tenant, show } = at;
  return read(api(tenant, show ? 'leases' : 'keys', question));
}

// list shows the first page, or appends the page with a token.
async function list(token) {
  const asked = listing;
  $('browse-card').ariaBusy = true;
  const page = await readPage({ ...asked.question, page_token: token }).catch((error) => ({ error: error.message }));
  if (asked !== listing) return;
  $('browse-card').ariaBusy = false;
  $('browse-error').textContent = page.error ?? '';
  if (page.error && token) return;
  const table = $(page.leases ? 'leases' : 'keys'), body = table.tBodies[0];
  const rows = (page.leases?.map(leaseCells) ?? keyCells(page)).map((cells) => row(table, cells));
  body[token ? 'append' : 'replaceChildren'](...rows);
  $('keys').hidden = $('leases').hidden = true;
  table.hidden = !body.rows.length;
  if (token) rows[0]?.querySelector('a')?.focus();
  listing.next = page.next_page_token;
  listing.follows = page.leases && page.ordered && !token; // Without order, a listing reads all keys of the tenant.
  $('more').hidden = !listing.next;
  $('unordered').hidden = page.ordered !== false;
  $('granted').hidden = !page.granted;
  $('browse-empty').textContent = body.rows.length || page.error ? '' : whyEmpty();
  markKey();
}

function whyEmpty() {
  const what = at.show ? 'held leases' : 'keys';
  if (listing.next) return `No ${what} were found so far.`;
  return at.prefix || at.start || at.end ? `No ${what} match.` : `This tenant has no ${what}.`;
}

const leaseCells = (l) => [visible(l.name), visible(l.holder), duration(l.left_ms / 1000), visible(l.value ?? '')];

function keyCells({ prefixes, keys, metadata }) {
  const short = (name) => visible(name.slice(parentOf(listing.question.prefix).length) || name);
  return [
    ...(prefixes ?? []).map((p) => [element('a', { href: folder(p), class: 'folder' }, short(p)), '', '', '']),
    ...(keys ?? []).map((key, i) => [
      element('a', { href: here({ key: visible(key) }), 'data-key': visible(key) }, short(key)),
      metadata ? bytes(Number(metadata[i].size ?? 0)) : '–', timeLeft(Number(metadata?.[i].expires_at_ms)),
      metadata?.[i].updated_at ? moment(metadata[i].updated_at) : '–',
    ]),
  ];
}

async function showFigures() {
  const asked = listing, { prefix } = asked.question;
  const [usage, hot] = await Promise.allSettled([
    read(api(at.tenant, 'limits')), readable(prefix) && read(api(at.tenant, 'hot-keys', { prefix })),
  ]);
  if (asked !== listing) return;
  $('usage-card').hidden = !usage.value;
  if (usage.value) showUsage(usage.value);
  $('hot-card').hidden = !hot.value;
  if (hot.value && !$('hot').contains(document.activeElement)) showHot(hot.value);
}

function showUsage({ stored_bytes: stored, in_force: l }) {
  const quota = l.stored_bytes > 0;
  $('stored').textContent =
    (stored === undefined ? '–' : bytes(stored)) + (quota ? ` of ${bytes(l.stored_bytes)}` : '');
  $('quota').hidden = !quota;
  $('quota').value = quota ? (stored ?? 0) / l.stored_bytes : 0;
  $('limits').textContent = limits({
    operations: l.operations_per_second, bytes: l.bytes_per_second, concurrency: l.concurrency, stored: l.stored_bytes,
  });
}

function showHot({ keys = [], seconds }) {
  const total = (k) => (k.reads ?? 0) + (k.writes ?? 0);
  $('hot').hidden = !keys.length;
  $('hot-note').textContent =
    `${keys.length ? 'From a sample of the' : 'No requests in the'} last ${seconds} s at this coordinator.`;
  $('hot').tBodies[0].replaceChildren(...keys.slice(0, 5).map((k) => {
    const key = visible(k.key);
    const name = k.database ? `${key} (database ${k.database})` : element('a', { href: here({ key }) }, key);
    const shown = row($('hot'), [name, number(k.reads ?? 0), number(k.writes ?? 0)]);
    shown.style.setProperty('--share', `${100 * total(k) / total(keys[0])}%`);
    return shown;
  }));
}

// search lists what the form asks for. The shown key stays, unless the tenant changes.
function search(replace) {
  const state = Object.fromEntries(new FormData(form));
  if (!state.tenant) return;
  listing = undefined;
  go(link('data', { ...state, key: state.tenant === at.tenant && at.key }), replace);
}

form.addEventListener('input', (event) => {
  clearTimeout(typing);
  typing = setTimeout(search, 250, event.target.type === 'text'); // Typing does not fill the history.
});
form.addEventListener('submit', (event) => {
  event.preventDefault();
  search();
});
$('more').addEventListener('click', () => $('browse-card').ariaBusy === 'true' || list(listing.next));
$('new').addEventListener('click', () => createKey(keyOptions(listing.question.prefix)));
$('keys').addEventListener('keydown', (event) => {
  const side = { ArrowDown: 'nextElementSibling', ArrowUp: 'previousElementSibling' }[event.key];
  if (!side) return;
  event.preventDefault();
  event.target.closest('tr')[side]?.querySelector('a').focus();
});

// refresh follows what changes by itself. It waits for its responses, so that a slow coordinator gets no more requests.
async function refresh() {
  // A link changes the URL before the view is shown, so there may be no listing yet.
  if (listing && currentView() === 'data' && !document.hidden && !signedOut()) {
    await Promise.all([showFigures(), listing.follows && $('browse-card').ariaBusy !== 'true' && list()]);
  }
  setTimeout(refresh, 3000);
}
refresh();
