// The pages of a listing: the folders and keys of a place, or its leases. data.js describes a place.
import { api, read } from './api.js';
import { withFields } from './documents.js';
import { $, duration, row, visible } from './dom.js';
import { firstPage, hidePages, pageSize, showPages } from './pages.js';
import { showKeys } from './table.js';

const maxSmallValue = 64 << 10;
let shown; // The place and the position that were last asked for, or undefined while the card shows something else.

// list shows a page. onPage gets its folders and its entries.
export async function list(place, onPage, position = firstPage) {
  const asked = shown = { place, onPage, position };
  $('browse-card').ariaBusy = true;
  const page = await readPage(place, position.token).catch((error) => ({ error: error.message }));
  if (asked !== shown) return;

  const folders = page.prefixes ?? [], entries = withFields(page), leases = page.leases ?? [];
  const rows = folders.length + entries.length + leases.length;
  showKeys(place, folders, entries);
  showLeases(leases);
  showPages(position, rows, page.next_page_token, (other) => list(place, onPage, other));
  $('browse-card').ariaBusy = false;
  $('browse-error').textContent = page.error ?? '';
  $('unordered').hidden = page.ordered !== false;
  $('granted').hidden = !page.granted;
  $('browse-empty').textContent = rows || page.error ? '' : whyEmpty(asked, page);
  shown.follows = page.leases && page.ordered; // Without order, a listing reads all keys of the tenant.
  onPage(folders, entries);
}

export const listAgain = () => shown && list(shown.place, shown.onPage, shown.position);

// followLeases shows the leases again, because their holders and times change by themselves.
export const followLeases = () => shown?.follows && listAgain();

// endListing empties the card, and drops the response to a request that is still running.
export function endListing() {
  shown = undefined;
  $('browse-card').ariaBusy = false;
  $('keys').hidden = $('leases').hidden = $('unordered').hidden = $('granted').hidden = true;
  $('browse-error').textContent = $('browse-empty').textContent = '';
  hidePages();
}

async function readPage({ tenant, leases, range, grantedBelow }, token) {
  // Above the token's grants, the granted prefixes stand in for folders.
  if (grantedBelow.length) return { prefixes: grantedBelow, granted: true };
  const question = { ...range, page_size: pageSize, page_token: token };
  if (leases) return read(api(tenant, 'leases', question));

  // The sizes come first, so that a folder of large files is listed without downloading them.
  const names = await read(api(tenant, 'keys', { ...question, include_metadata: true }));
  const small = (names.metadata ?? []).filter((m) => m.size <= maxSmallValue);
  if (2 * small.length <= names.keys.length) return names;
  return read(api(tenant, 'keys', { ...question, include_metadata: true, include_values: true }));
}

function showLeases(leases) {
  const table = $('leases');
  table.hidden = !leases.length;
  table.tBodies[0].replaceChildren(...leases.map((l) =>
    row(table, [visible(l.name), visible(l.holder), duration(l.left_ms / 1000), visible(l.value ?? '')])));
}

function whyEmpty({ place: { leases, range }, position }, page) {
  const what = leases ? 'held leases' : 'keys';
  if (page.next_page_token) return `No ${what} were found so far.`;
  if (position.previous) return `There are no more ${what}.`;
  return range.prefix || range.start || range.end ? `No ${what} match.` : `This tenant has no ${what}.`;
}
