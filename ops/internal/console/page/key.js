// "Look at a key": what each replica holds, and the steps of a read.
import { $, duration, element, fromVisible, readable, visible } from './dom.js';
import { read } from './api.js';
import { drawRing, nodeColor } from './ring.js';
import { follow } from './streams.js';
import { drawTrace } from './trace.js';
import { go, linkWith } from './views.js';

const posting = (question) =>
  ({ method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(question) });
const ask = (path, question) => read(path, posting(question));

let shown, watch; // the question whose response is shown, and what ends the watch of its key
let copies = [], renewedAt = 0;

// showReplicas shows a key, whose name is in visible form. An empty name closes the view.
export async function showReplicas({ tenant = 'default', key: name = '' } = {}) {
  $('key-tenant').value = tenant;
  watch?.abort();
  $('key-key').value = name;
  $('key-error').textContent = $('trace').textContent = '';
  const next = name && { tenant, key: fromVisible(name) };
  $('key-result').hidden ||= JSON.stringify(next) !== JSON.stringify(shown);
  shown = next;
  if (!shown) return;
  watchKey();
  await showAgain();
}

async function showAgain() {
  const question = shown;
  try {
    const body = await ask('console/key', question);
    if (question !== shown) return;
    $('key-error').textContent = '';
    copies = body.copies;
    showKey(body);
  } catch (error) {
    if (question !== shown) return;
    $('key-error').textContent = error.message;
    $('key-result').hidden = true;
  }
}

// renewReplicas reads again while a copy contradicts its node's state. The watch is silent when a node goes or comes
// back, and reading all the time would fill the audit log.
export function renewReplicas(nodes) {
  const contradicts = (c) => nodes.some((n) => n.id === c.node && (n.state === 'down') !== !!c.error);
  if (!shown || !copies.some(contradicts) || Date.now() - renewedAt < 3000) return;
  renewedAt = Date.now();
  showAgain();
}

// watchKey shows the key again when it has changed.
function watchKey() {
  const own = watch = new AbortController();
  follow('console/changes', { ...posting(shown), signal: own.signal }, showAgain, (error) => {
    if (error.status < 500) own.abort();
  });
}

const goToTypedKey = () => go(linkWith({ tenant: $('key-tenant').value, key: $('key-key').value }));

$('key-form').addEventListener('submit', (event) => {
  event.preventDefault();
  goToTypedKey();
});

$('key-trace').addEventListener('click', async () => {
  if (!$('key-form').reportValidity()) return;
  goToTypedKey(); // Otherwise the trace would stand below the replicas of another key.
  const question = shown, level = $('key-level').value;
  try {
    const trace = await ask('console/trace', { ...question, consistency: level });
    if (question === shown) drawTrace($('trace'), trace, level);
  } catch (error) {
    if (question === shown) $('trace').replaceChildren(element('p', { class: 'bad' }, error.message));
  }
});

const relations = {
  highest: ['the newest version', 'good'],
  outdated: ['outdated', 'warn'],
  concurrent: ['in conflict, will be replaced', 'bad'],
};

// absenceOf says that a key does not exist, and why, or returns ''.
function absenceOf(copies) {
  const newest = copies.find((c) => c.relation === 'highest');
  if (newest?.held === 'value') {
    return Date.parse(newest.expires_at) <= Date.now() ? 'This key is absent: it has expired.' : '';
  }
  if (copies.some((c) => c.error)) return 'The replicas that have responded do not have this key.';
  return newest ? 'This key is absent: it was deleted.' : 'This key is absent.';
}

function showKey(a) {
  const replicas = a.copies.map((c) => c.node);
  $('key-result').hidden = false;
  const absence = absenceOf(a.copies), holders = absence ? replicas : a.copies.filter((c) => c.held === 'value');
  drawRing($('ring'), a.ring, a.place, replicas,
    [`${holders.length} of ${a.ring.nodes.length}`, absence ? 'would hold it' : 'nodes hold it']);
  $('key-absent').textContent = absence;
  if (absence && a.other_spelling) {
    const key = visible(a.other_spelling);
    $('key-absent').append(' But ', element('a', { href: linkWith({ key }) }, key), ' exists.');
  }
  $('key-where').textContent = `A read asks ${
    a.replicas.map((r) => (r.standing === 'preferred' ? r.node : `${r.node} (${r.standing})`)).join(', then ')
  }. ` +
    `The position on the ring follows from the key (token ${a.token}, partition by ${a.partition_by}).`;
  $('copies').replaceChildren(...a.copies.map((c, i) => {
    const list = element('dl');
    const add = (name, value, style) =>
      value && list.append(element('dt', {}, name), element('dd', { class: style }, value));
    add('holds', c.error ? 'no response' : c.held, c.error ? 'bad' : '');
    add('error', c.error, 'bad');
    add('is', ...(relations[c.relation] || []));
    add('locked', c.locked && 'by a transaction', 'warn');
    add('written', c.updated_at.replace('T', ' '));
    add('expiry', c.expires_at?.replace('T', ' '));
    add('by', c.writer);
    add('clock', c.clock);
    add('responded in', duration(c.took_ms / 1000));
    if (c.type) add('type', c.type);
    if (c.held === 'value') {
      add('size', `${c.size} ${c.size === 1 ? 'byte' : 'bytes'}${c.binary ? ', in hexadecimal' : ''}`);
    }
    const card = element('div', { class: 'copy', 'data-copy': c.node, 'data-relation': c.relation },
      element('h3', {}, c.node), list);
    card.style.borderLeftColor = nodeColor(i);
    if (c.held === 'value') card.append(element('pre', { tabindex: 0 }, readable(c.value)));
    return card;
  }));
}
