// The pages of a listing: the folders and keys of a place, or its leases. data.js describes a place.
import { api, isOutage, read } from './api.js';
import { withFields } from './documents.js';
import { $, duration, readable, row, visible } from './dom.js';
import { hidePages, pageSize, showPages } from './pages.js';
import { withSpellings } from './spelling.js';
import { showKeys } from './table.js';

const maxSmallValue = 64 << 10, maxPageSize = 1000;
let shown; // The place and the position that were last asked for, or undefined while the card shows something else.

// listedAfter returns the number of rows before the page that was last asked for.
export const listedAfter = () => shown?.position.before;

// list shows a page. onPage gets its folders and its entries.
export async function list(place, onPage, { ...position }) {
  if (position.before) position.previous ??= { before: Math.max(position.before - pageSize, 0) };
  const asked = shown = { place, onPage, position };
  $('browse-card').ariaBusy = true;
  const page = await readPage(asked).catch((error) => ({ error }));
  if (asked !== shown) return;

  const folders = page.prefixes ?? [], entries = withFields(page), leases = page.leases ?? [];
  const rows = folders.length + entries.length + leases.length;
  showKeys(place, folders, entries);
  showLeases(leases);
  showPages(position, rows, page.next_page_token, (other) => {
    list(place, onPage, other);
    place.goTo({ skip: other.before });
  });
  $('browse-card').ariaBusy = false;
  $('browse-error').textContent = page.error ? withSpellings(page.error.message) : '';
  $('unordered').hidden = page.ordered !== false;
  $('granted').hidden = !page.granted;
  $('browse-empty').textContent = rows || page.error ? '' : whyEmpty(asked, page);
  // Without order, a listing of leases reads all keys of the tenant.
  shown.follows = page.error ? isOutage(page.error) : page.leases && page.ordered;
  onPage(folders, entries);
}

export const listAgain = () => shown && list(shown.place, shown.onPage, shown.position);

// followListing lists again after an outage, and lists leases again, whose holders and times change by themselves.
export const followListing = () => shown?.follows && listAgain();

// forgetListing drops the response to a request that is still running. The rows stay until others replace them.
export function forgetListing() {
  shown = undefined;
}

// endListing also empties the card.
export function endListing() {
  forgetListing();
  $('browse-card').ariaBusy = false;
  $('keys').hidden = $('leases').hidden = $('unordered').hidden = $('granted').hidden = true;
  $('browse-error').textContent = $('browse-empty').textContent = '';
  hidePages();
}

// skipRows returns the token of a position that has none, or undefined if the listing ends before it.
async function skipRows(asked) {
  const { tenant, leases, range } = asked.place;
  let token, left = asked.position.before;
  do {
    const question = { ...range, page_size: Math.min(left, maxPageSize), page_token: token };
    const page = await read(api(tenant, leases ? 'leases' : 'keys', question));
    left -= [page.prefixes, page.keys, page.leases].flatMap((rows) => rows ?? []).length;
    token = page.next_page_token;
  } while (token && left > 0 && asked === shown);
  return token;
}

async function readPage(asked) {
  const { place: { tenant, leases, range, grantedBelow }, position } = asked;
  // Above the token's grants, the granted prefixes stand in for folders.
  if (grantedBelow.length) return { prefixes: grantedBelow, granted: true };
  if (position.before) position.token ||= await skipRows(asked);
  if (position.before && !position.token) return {};
  const question = { ...range, page_size: pageSize, page_token: position.token };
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
    row(table, [visible(l.name), visible(l.holder), duration(l.left_ms / 1000), readable(l.value ?? '')])));
}

function whyEmpty({ place: { leases, range }, position }, page) {
  const what = leases ? 'held leases' : 'keys';
  if (page.next_page_token) return `No ${what} were found so far.`;
  if (position.previous) return `There are no more ${what}.`;
  return range.prefix || range.start || range.end ? `No ${what} match.` : `This tenant has no ${what}.`;
}
