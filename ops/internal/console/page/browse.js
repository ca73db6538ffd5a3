// "Keys and leases": pages of a range of names. The state is in the fragment of the URL, which no server or proxy
// sees. The entry of the browser's history also has the trail: the tokens of the pages before this one.
import { $, bytes, duration, element, fromVisible, row, visible } from '/console/dom.js';
import { ask, lookAt } from '/console/key.js';

const form = $('browse');
let tenants = [], firstTenant = 'default', typing;
let listed, response, opened; // the question that was last asked, its response once that has come, and the shown key

const inURL = () => ({ tenant: firstTenant, show: 'keys', ...Object.fromEntries(new URLSearchParams(location.hash.slice(1))) });
const trail = () => history.state ?? [];

// go changes the URL, and shows the new state.
function go(state, pages, replace) {
  const hash = `#${new URLSearchParams(Object.entries(state).filter(([, value]) => value))}`;
  history[replace || hash === location.hash ? 'replaceState' : 'pushState'](pages, '', hash);
  return show();
}

// show reads those parts of the URL's state that are not shown yet.
async function show() {
  const { tenant, show: kind, prefix = '', start = '', end = '', reverse, page, key = '' } = inURL();
  const question = { tenant, leases: kind === 'leases', prefix: fromVisible(prefix), start: fromVisible(start), end: fromVisible(end), reverse: !!reverse, token: page };
  if (JSON.stringify(question) !== JSON.stringify(listed)) list(question);
  const before = opened;
  opened = key && `${tenant}:${key}`;
  if (opened !== (before ?? '')) await lookAt(tenant, key);
}

function restore() {
  const state = inURL();
  for (const name of ['tenant', 'show', 'prefix', 'start', 'end']) form.elements[name].value = state[name] ?? '';
  form.elements.reverse.checked = !!state.reverse;
  if (!$('browse-card').hidden) show();
}

// showTenantNames offers the tenants. The first listing waits for their names.
export function showTenantNames(ids) {
  if (ids.join() === tenants.join()) return;
  const first = !tenants.length;
  tenants = ids;
  $('tenant-names').replaceChildren(...ids.map((id) => element('option', { value: id })));
  if (!first) return;
  if (!ids.includes(firstTenant)) firstTenant = ids[0];
  restore();
}

async function list(question) {
  if (question !== listed) response = undefined;
  listed = question;
  $('browse-card').ariaBusy = !response;
  const body = await ask('/console/keys', question).catch((error) => ({ rows: [], error: error.message }));
  if (question !== listed) return; // a later response follows
  const { rows, next, ordered, error } = response = body, table = $(question.leases ? 'leases' : 'keys');
  $('browse-card').ariaBusy = false;
  $('keys').hidden = $('leases').hidden = true;
  table.hidden = !rows.length;
  table.tBodies[0].replaceChildren(...rows.map((r) => row(table, question.leases ? leaseCells(r) : keyCells(r))));
  $('browse-error').textContent = error ?? '';
  $('unordered').hidden = ordered !== false;
  $('browse-empty').textContent = rows.length || error ? '' : whyEmpty(question, next);
  $('pages').hidden = !next && !question.token;
  $('next').disabled = !next;
  $('back').disabled = !question.token;
  $('back').textContent = question.token && !trail().length ? 'First page' : 'Back'; // a link has no trail
}

function whyEmpty(q, next) {
  const what = q.leases ? 'held leases' : 'keys';
  if (next) return `No ${what} were found so far. The next page continues the search.`;
  if (q.token) return `There are no more ${what}.`;
  return q.prefix || q.start || q.end ? `No ${what} match.` : `This tenant has no ${what}.`;
}

const value = (r) => (r.binary ? [`hexadecimal ${r.value.replace(/(.{32}).+/, '$1…')}`, 'dim'] : visible(r.value));
const leaseCells = (r) => [visible(r.name), visible(r.holder), duration(r.left_s), value(r)];

function keyCells(r) {
  const button = element('button', { type: 'button' }, visible(r.name));
  button.addEventListener('click', () => openKey(visible(r.name)));
  return [button, r.type, ...('size' in r ? [bytes(r.size), value(r)] : ['–', ['over 4 KiB, or being written or moved', 'dim']])];
}

async function openKey(key) {
  opened = undefined; // the key is read again
  await go({ ...inURL(), key }, trail());
  $('key-card').scrollIntoView({ block: 'nearest' });
}

// search lists the first page of what the form asks for. The shown key stays, unless the tenant changes.
function search(replace) {
  clearTimeout(typing);
  const state = Object.fromEntries(new FormData(form)), { tenant, key } = inURL();
  listed = undefined;
  if (state.tenant) go({ ...state, key: state.tenant === tenant && key }, [], replace);
}

form.addEventListener('input', (event) => {
  clearTimeout(typing);
  typing = setTimeout(search, 250, event.target.type === 'text'); // typing does not fill the history
});
for (const [target, action] of [[form, () => search()], [$('key-form'), () => openKey($('key-key').value)]]) {
  target.addEventListener('submit', (event) => {
    event.preventDefault();
    action();
  });
}
$('next').addEventListener('click', () => response?.next && go({ ...inURL(), page: response.next }, [...trail(), listed.token]));
$('back').addEventListener('click', () => go({ ...inURL(), page: trail().at(-1) }, trail().slice(0, -1)));
addEventListener('popstate', restore);

// Leases run out, so they are listed again. Without order, that would read all keys of the tenant.
setInterval(() => listed?.leases && response?.ordered && !document.hidden && list(listed), 2000);
