// The data view: a tenant's folders, keys, leases, usage and hot keys, all from the HTTP API.
import { api, read, signedOut } from './api.js';
import { $, bytes, element, fromVisible, limits, notify, number, row, visible } from './dom.js';
import { browse, filterOf, refreshRows, renewRows } from './filter.js';
import { cancelSearch, hasParts, retrySearch, showFinder } from './finder.js';
import { grantedBelow, grantsOf, mayRead, mayWrite, useGrants } from './grants.js';
import { followListing } from './listing.js';
import { retryQuery, stopQuery } from './matches.js';
import { spelled } from './spelling.js';
import { markKey } from './table.js';
import { openKey, refreshKey, retryKey } from './value.js';
import { currentView, go, link } from './views.js';

let session, tenants = [];
let at; // The state of the view, with stored names in visible form.
let place; // What the view lists; see placeOf.
let wasLeft; // Whether another view was shown since the rows were read.
let outdated; // Whether the next state is to be listed even if its place is the same.

const here = (change) => link('data', { ...at, ...change });
const folder = (prefix) =>
  here({ prefix: visible(prefix), start: '', end: '', filter: '', skip: '', key: '', new: '' });
const keyLink = (key) => here({ key: visible(key), new: '' });
const delimiter = () => (at.folders === 'none' || at.show ? '' : at.folders || '/');
const nameOf = (stored) => (hasParts(at) ? spelled(stored) : [visible(stored)]);

export function useSession(s) {
  session = s;
  useGrants(s.grants);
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
  if (!state) {
    cancelSearch();
    stopQuery(); // Nobody would see its progress, or the button that stops it.
    openKey({}); // Otherwise the end of a slow change would lead back to this view.
    wasLeft = true;
    return;
  }
  at = { tenant: tenants.includes('default') ? 'default' : tenants[0] ?? 'default', ...state };
  if (at.filter && !filterOf(at.filter)) {
    notify('The filter of this link has stayed in the tab that made it. This is the whole folder.');
    go(here({ filter: '', skip: '' }), true);
    return;
  }
  showFinder(at, () => (outdated = true));
  $('new').hidden = !grantsOf(at.tenant).some((g) => g.write);

  const next = placeOf(at), anew = outdated;
  const hasMoved = anew || next.id !== place?.id;
  if (hasMoved) {
    const inside = !!document.activeElement.closest('#browse-card');
    if (next.tenant !== place?.tenant) $('usage-card').hidden = true;
    $('hot-card').hidden ||= next.id !== place?.id;
    place = next;
    outdated = false;
    showPath(place.range.prefix);
    if (inside) $('path').lastChild.focus(); // The link that had the focus goes away.
  }
  showFigures();
  if (wasLeft && !hasMoved) renewRows();
  wasLeft = false;
  browse(place, at.filter, /^\d{1,15}$/.test(at.skip) ? Number(at.skip) : 0, anew);
  markKey(at.key);
  if (at.new && !$('new').hidden) openKey({ ...keyOptions(place.range.prefix), isNew: true });
  else openKey(keyOptions(fromVisible(at.key ?? '')));
}

// placeOf returns a tenant's range of keys or leases, with what the token may see of it, and how to show its names.
function placeOf({ tenant, show, prefix = '', start = '', end = '', reverse }) {
  const range = {
    prefix: fromVisible(prefix), start: fromVisible(start), end: fromVisible(end),
    reverse: !!reverse, delimiter: delimiter(),
  };
  const parent = parentOf(range.prefix);
  return {
    id: api(tenant, show, range), tenant, leases: !!show, range,
    readable: mayRead(tenant, range.prefix), grantedBelow: grantedBelow(tenant, range.prefix),
    label: (name) => nameOf(name.slice(parent.length) || name),
    folderLink: folder, keyLink, openKey: () => at.key,
    onRows: refreshKey, goTo: (change, replace) => go(here(change), replace),
  };
}

const keyOptions = (key) => ({
  tenant: at.tenant, key, writable: mayWrite(at.tenant, key), replicas: session.replicas,
  done(next, deleted) {
    if (!next) ((!deleted && $('keys').querySelector('[aria-current]')) || $('path').lastChild).focus();
    go(keyLink(next));
  },
  changed() {
    refreshRows();
    showFigures();
  },
});

// parentOf returns the folder that contains the names with a prefix.
const parentOf = (prefix) => (delimiter() ? prefix.slice(0, prefix.lastIndexOf(delimiter()) + 1) : '');

function showPath(prefix) {
  $('path').replaceChildren(element('a', { href: folder('') }, at.tenant));
  let path = '';
  for (const name of parentOf(prefix).split(delimiter()).slice(0, -1)) {
    path += name + delimiter();
    $('path').append(element('a', { href: folder(path) }, ...nameOf(name || delimiter())));
  }
}

async function showFigures() {
  const asked = place, { tenant, readable, range: { prefix } } = place;
  const [usage, hot] = await Promise.allSettled([
    read(api(tenant, 'limits')), readable && read(api(tenant, 'hot-keys', { prefix })),
  ]);
  if (asked !== place) return;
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
    const name = k.database ? `${key} (database ${k.database})`
      : element('a', { href: keyLink(k.key), title: key }, ...nameOf(k.key));
    const shown = row($('hot'), [name, number(k.reads ?? 0), number(k.writes ?? 0)]);
    shown.style.setProperty('--share', `${100 * total(k) / total(keys[0])}%`);
    return shown;
  }));
}

$('new').addEventListener('click', () => go(here({ key: '', new: 'key' })));

// refresh follows what changes by itself, and repeats what an outage has failed.
// It waits for its responses, so that a slow coordinator gets no more requests.
async function refresh() {
  // A link changes the URL before the view is shown, so there may be no place yet.
  if (place && currentView() === 'data' && !document.hidden && !signedOut()) {
    await Promise.all([showFigures(), followListing(), retrySearch(), retryQuery(), retryKey()]);
  }
  setTimeout(refresh, 3000);
}
refresh();
