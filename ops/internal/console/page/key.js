// "Look at a key": what each replica holds, and the steps of a read.
import { $, duration, element, fromVisible } from './dom.js';
import { request } from './api.js';
import { drawRing, nodeColor } from './ring.js';
import { drawTrace } from './trace.js';
import { go, link } from './views.js';

const post = (path, question, signal) =>
  request(path, {
    method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(question), signal,
  });
const ask = async (path, question) => (await post(path, question)).json();

let shown, watch; // the question whose response is shown, and what ends the watch of its key

// showReplicas shows a key, whose name is in visible form. An empty name closes the view.
export async function showReplicas({ tenant = 'default', key: name = '' } = {}) {
  $('key-tenant').value = tenant;
  watch?.abort();
  $('key-key').value = name;
  $('key-error').textContent = $('trace').textContent = '';
  shown = name && { tenant, key: fromVisible(name) };
  $('key-result').hidden ||= !shown;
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
    showKey(body);
  } catch (error) {
    if (question !== shown) return;
    $('key-error').textContent = error.message;
    $('key-result').hidden = true;
  }
}

// watchKey shows the key again when it has changed.
async function watchKey() {
  watch?.abort();
  const { signal } = watch = new AbortController();
  while (!signal.aborted) {
    try {
      const response = await post('console/changes', shown, signal);
      const reader = response.body.getReader();
      while (!(await reader.read()).done) await showAgain();
    } catch (error) {
      if (error.status < 500) return;
    }
    await new Promise((resume) => setTimeout(resume, 2000));
  }
}

// Browsers limit the connections to a server, so pages that nobody sees have only one.
document.addEventListener('visibilitychange', () => {
  if (document.hidden) watch?.abort();
  else if (shown) watchKey();
});

$('key-form').addEventListener('submit', (event) => {
  event.preventDefault();
  go(link('diagnosis', { tenant: $('key-tenant').value, key: $('key-key').value }));
});

$('key-trace').addEventListener('click', async () => {
  if (!$('key-form').reportValidity()) return;
  $('key-error').textContent = '';
  try {
    const level = $('key-level').value,
      question = { tenant: $('key-tenant').value, key: fromVisible($('key-key').value), consistency: level };
    drawTrace($('trace'), await ask('console/trace', question), level);
  } catch (error) {
    $('key-error').textContent = error.message;
    $('trace').replaceChildren();
  }
});

const relations = {
  highest: ['the newest version', 'good'],
  outdated: ['outdated', 'warn'],
  concurrent: ['in conflict, will be replaced', 'bad'],
};

function showKey(a) {
  const replicas = a.copies.map((c) => c.node);
  $('key-result').hidden = false;
  drawRing($('ring'), a.ring, a.place, replicas);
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
    if (c.held === 'value') card.append(element('pre', { tabindex: 0 }, c.value));
    return card;
  }));
}
