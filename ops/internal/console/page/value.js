// One key of the data view, and its editor. Every change is conditional on the version that is shown.
import { api, explainFailure, request } from './api.js';
import { copy } from './copy.js';
import { $, bytes, dayAndClock, element, fromVisible, timeLeft, visible } from './dom.js';
import { formatJSON } from './json.js';
import { integerOrTime, spell, spelled } from './spelling.js';
import { link } from './views.js';

const maxShown = 100_000, maxShownBinary = 1024, editor = $('editor');
// The key with its options, and its version and text once they are read. done(key, changed) asks for the next key.
let shown = {};
let opened, sending;

function setMode(mode) {
  $('confirm').close(); // The question was about what the card showed before.
  $('value-card').hidden = !mode;
  $('viewer').hidden = mode !== 'view';
  editor.hidden = mode !== 'edit';
  $('value-error').textContent = '';
}

// openKey shows a key, unless it is open already. An empty name closes the card.
export function openKey(options) {
  const id = `${options.tenant}:${options.key}`;
  if (id === opened) return;
  opened = id;
  shown = options;
  setMode('');
  if (shown.key) load();
}

async function load() {
  const asked = shown = { ...shown };
  $('value-name').replaceChildren(...spelled(shown.key));
  $('stored-key').textContent = visible(shown.key);
  setMode('wait');
  $('value-name').focus();
  try {
    const response = await request(api(shown.tenant, 'keys/', { key: shown.key }));
    const value = new Uint8Array(await response.arrayBuffer());
    if (asked === shown) showValue(value, response.headers);
  } catch (error) {
    if (asked === shown) $('value-error').textContent = error.message;
  }
}

// textOf returns the text of a value, or undefined for binary data.
function textOf(value) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(value);
    return /[\0-\x08\x0e-\x1f]/.test(text) ? undefined : text;
  } catch {
    return undefined;
  }
}

function showValue(value, headers) {
  const text = textOf(value), binary = text === undefined, type = headers.get('PairDB-Type');
  const cut = binary ? value.length > maxShownBinary : text.length > maxShown, json = !cut && formatJSON(text);
  const expires = Number(headers.get('PairDB-Expires-At-Ms'));
  Object.assign(shown, { text, version: headers.get('PairDB-Version') });
  setMode('view');
  $('facts').replaceChildren(...[
    type ?? (json ? 'JSON' : binary ? 'binary' : 'text'), bytes(value.length),
    expires ? `expires in ${timeLeft(expires)}` : 'no expiry', cut && 'only the beginning is shown',
    !shown.writable && 'read only',
  ].filter(Boolean).map((fact) => element('li', {}, fact)));
  const changed = Number(headers.get('PairDB-Updated-At-Ms'));
  $('changed').textContent = changed ? dayAndClock(changed) : '–';
  $('version').textContent = shown.version;
  const hex = () => Array.from(value.slice(0, maxShownBinary), (b) => b.toString(16).padStart(2, '0')).join(' ');
  $('value').replaceChildren(json || (binary ? hex() : text.slice(0, maxShown)));
  $('edit').hidden = !shown.writable || binary || !!type || text.includes('\r'); // A text area drops carriage returns.
  $('delete').hidden = !shown.writable;
  URL.revokeObjectURL($('download').href);
  $('download').href = URL.createObjectURL(new Blob([value], { type: 'application/octet-stream' }));
  $('download').download = shown.key;
  $('replicas').hidden = !shown.replicas;
  $('replicas').href = link('diagnosis', { tenant: shown.tenant, key: visible(shown.key) });
}

// createKey opens the editor for a new key, whose name begins with options.key.
export function createKey(options) {
  shown = options;
  $('value-name').textContent = 'New key';
  edit();
}

function edit() {
  const { key, value, ttl } = editor.elements;
  setMode('edit');
  key.parentElement.hidden = !!shown.version;
  key.value = visible(shown.key);
  value.value = shown.text ?? '';
  ttl.value = $('not-json').textContent = '';
  offerParts();
  ttl.placeholder = shown.version ? 'unchanged' : 'never';
  (shown.version ? value : key).focus();
}

// withParts returns a new key's name with integers and times as the clients store them. Its folder stays as it is.
function withParts(name) {
  const folder = name.startsWith(shown.key) ? shown.key.slice(0, shown.key.lastIndexOf('/') + 1) : '';
  return folder + name.slice(folder.length).split('/').map((segment) => integerOrTime(segment) ?? segment).join('/');
}

// offerParts lets the user choose the stored form, because only the application knows whether its 17 is text.
function offerParts() {
  const name = fromVisible(editor.elements.key.value);
  $('use-parts').textContent = visible(withParts(name));
  $('parts-offer').hidden = !!shown.version || withParts(name) === name;
}

function close(next = '', changed = false) {
  opened = undefined;
  shown.done(next, changed);
}

async function change(method, parameters, body) {
  if (sending) return;
  sending = true;
  const asked = shown, headers = shown.version ? { 'If-Match': `"${shown.version}"` } : { 'If-None-Match': '*' };
  try {
    await request(api(shown.tenant, 'keys/', parameters), { method, headers, body });
    $('notice').replaceChildren(
      element('p', {}, `${method === 'PUT' ? 'Saved' : 'Deleted'} ${visible(parameters.key)}`));
    if (asked === shown) close(method === 'PUT' ? parameters.key : '', true);
  } catch (error) {
    if (asked === shown) $('value-error').textContent = explain(error);
    else $('notice').replaceChildren(element('p', {}, `${visible(parameters.key)}: ${error.message}`));
  } finally {
    sending = false;
  }
}

function explain(error) {
  if (error.reason === 'TENANT_FROZEN') return explainFailure(error);
  if (error.status === 412 && !shown.version) return 'A key with this name exists already.';
  if (error.status === 412) {
    return 'The key has changed since it was shown, and was left alone. ' +
      `${editor.hidden ? 'Reload' : 'Cancel'} to see it.`;
  }
  return explainFailure(error);
}

editor.addEventListener('submit', (event) => {
  event.preventDefault();
  const { key, value, ttl } = editor.elements, time = ttl.value.trim();
  const expiry = { ttl: time !== 'never' && time, keep_ttl: !time && !!shown.version };
  change('PUT', { key: fromVisible(key.value), ...expiry },
    new Blob([value.value], { type: 'application/octet-stream' }));
});
editor.elements.key.addEventListener('input', offerParts);
$('use-parts').addEventListener('click', () => {
  editor.elements.key.value = $('use-parts').textContent;
  editor.elements.value.focus();
  offerParts();
});
editor.elements.value.addEventListener('input', ({ target: { value } }) => {
  const broken = /^\s*[{[]/.test(value) && value.length <= maxShown && !formatJSON(value);
  $('not-json').textContent = broken ? 'This is not valid JSON.' : '';
});
$('value-card').addEventListener('keydown', (event) => {
  if (event.key === 'Escape' && editor.hidden) close();
  if (event.key === 'Enter' && (event.ctrlKey || event.metaKey) && !editor.hidden) editor.requestSubmit();
});
$('edit').addEventListener('click', edit);
// A terminal obeys pasted control characters, so the clipboard gets their escapes.
$('copy-key').addEventListener('click', () => copy(visible(shown.key), $('stored-key')));
$('reload').addEventListener('click', load);
$('close').addEventListener('click', () => close());
$('cancel').addEventListener('click', () => (shown.version ? load() : close()));
$('delete').addEventListener('click', () => {
  const spelling = spell(shown.key);
  $('doomed').textContent = visible(spelling === shown.key ? spelling : `${spelling} (${shown.key})`);
  $('confirm').showModal();
});
$('confirmed').addEventListener('click', () => change('DELETE', { key: shown.key }));
$('notice').addEventListener('animationend', (event) => event.target.remove());
addEventListener('hashchange', () => $('confirm').close()); // Another view would lie behind the question.
