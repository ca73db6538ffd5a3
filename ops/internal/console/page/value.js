// One key of the data view. Every change is conditional on a version that the user has seen.
import { api, change, explainFailure, isInDoubt, isOutage, request } from './api.js';
import { copy } from './copy.js';
import { $, bytes, dayAndClock, element, notify, readable, timeLeft, visible } from './dom.js';
import { compareWith, dropDraft, fillEditor, hasDraft, setSaving } from './editor.js';
import { formatJSON } from './json.js';
import { spell, spelled, withSpellings } from './spelling.js';
import { link } from './views.js';

const maxShown = 100_000, maxShownBinary = 1024, editor = $('editor');
// The key with its options, and its version and text once they are read. done(key, deleted) asks for the next key,
// and changed() for new rows. A key with isNew has only the beginning of its name.
let shown = {};
let opened, mode;
let sending; // The key whose change is under way, and the controller that stops the wait for it.
let doubted; // The path of the last save whose outcome has stayed unknown.

const nameOf = (key) => visible(spell(key));

// isShown also holds if somebody has left a key during its change, and has come back.
const isShown = ({ tenant, key, isNew }) =>
  tenant === shown.tenant && isNew === shown.isNew && (isNew || key === shown.key);
const isSending = () => !!sending && isShown(sending.key);

function closeQuestions() {
  for (const question of document.querySelectorAll('dialog')) question.close();
}

function setMode(next) {
  closeQuestions(); // They were about what the card showed before.
  mode = next;
  $('value-card').hidden = !mode;
  $('viewer').hidden = mode !== 'view';
  editor.hidden = mode !== 'edit';
  $('value-error').textContent = '';
  showSending();
}

function showSending() {
  $('sending').hidden = !isSending();
  setSaving(isSending());
}

// replaceKey lets the card show another key, and says where an edit of the previous one has gone.
function replaceKey(next) {
  if (mode === 'edit' && hasDraft(shown)) {
    notify(shown.isNew ? 'The new key is not saved. "New key" brings it back.'
      : `Your edit of ${nameOf(shown.key)} is not saved. Open the key to go on.`);
  }
  shown = next;
}

// openKey shows a key as it is now, or with isNew the editor for a new one. Otherwise an empty name closes the card.
export function openKey(options) {
  const id = `${options.tenant}:${options.isNew}:${options.key}`;
  if (id === opened) {
    refreshKey();
    return;
  }
  opened = id;
  replaceKey(options);
  setMode('');
  if (shown.isNew) create();
  else if (shown.key) load();
}

// readKey returns a key as it is stored now. An absent one has an error, and no version.
async function readKey(asked = shown) {
  const options = { ...asked, version: undefined, text: undefined, error: undefined };
  try {
    const response = await request(api(options.tenant, 'keys/', { key: options.key })), { headers } = response;
    const value = new Uint8Array(await response.arrayBuffer());
    return { ...options, value, headers, text: textOf(value), version: headers.get('PairDB-Version') };
  } catch (error) {
    return { ...options, error };
  }
}

const isAbsent = ({ error }) => error?.reason === 'KEY_NOT_FOUND';
const isKnown = (key) => !key.error || isAbsent(key);

async function load() {
  const asked = shown = { ...shown };
  $('value-name').replaceChildren(...spelled(shown.key));
  $('stored-key').textContent = visible(shown.key);
  setMode('wait');
  $('value-name').focus();
  const key = await readKey();
  if (asked !== shown) return;
  showKey(key);
  if (mode === 'edit') editor.elements.value.focus();
  if (asked.version && asked.version !== key.version) key.changed();
}

// refreshKey reads the open key again, unless new rows have its version. It takes neither the focus nor an edit.
// Without such rows, those of the table are as old as the card was.
export async function refreshKey(entries) {
  const asked = shown, isIdle = () => asked === shown && !sending && !document.querySelector('dialog[open]') &&
    (mode === 'view' || mode === 'failed');
  if (!isIdle() || entries?.some((e) => e.key === asked.key && e.version === asked.version)) return;
  const key = await readKey();
  if (!isIdle() || !isKnown(key) || (isKnown(asked) && key.version === asked.version)) return;
  showKey(key);
  if (!entries) key.changed();
}

export const retryKey = () => mode === 'failed' && isOutage(shown.error) && refreshKey([]);

// showKey shows a key that was read, or its draft.
function showKey(key) {
  shown = key;
  const isEdited = key.writable && hasDraft(key);
  if (isEdited && isKnown(key)) {
    edit();
  } else if (key.error) {
    setMode('failed');
    const comfort = isEdited ? ' Your edit is kept, and comes back once the key can be read.' : '';
    $('value-error').textContent = withSpellings(key.error.message) + comfort;
  } else {
    setMode('view');
    showValue(key);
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

function showValue({ value, text, headers }) {
  const binary = text === undefined, type = headers.get('PairDB-Type');
  const cut = binary ? value.length > maxShownBinary : text.length > maxShown, json = !cut && formatJSON(text);
  const expires = Number(headers.get('PairDB-Expires-At-Ms'));
  $('facts').replaceChildren(...[
    type ?? (json ? 'JSON' : binary ? 'binary' : 'text'), bytes(value.length),
    expires ? `expires in ${timeLeft(expires)}` : 'no expiry', cut && 'only the beginning is shown',
    !shown.writable && 'read only',
  ].filter(Boolean).map((fact) => element('li', {}, fact)));
  const changed = Number(headers.get('PairDB-Updated-At-Ms'));
  $('changed').textContent = changed ? dayAndClock(changed) : '–';
  $('version').textContent = shown.version;
  const hex = () => Array.from(value.slice(0, maxShownBinary), (b) => b.toString(16).padStart(2, '0')).join(' ');
  $('value').replaceChildren(json || (binary ? hex() : readable(text.slice(0, maxShown))));
  $('edit').hidden = !shown.writable || binary || !!type;
  $('delete').hidden = !shown.writable;
  URL.revokeObjectURL($('download').href);
  $('download').href = URL.createObjectURL(new Blob([value], { type: 'application/octet-stream' }));
  $('download').download = shown.key;
  $('replicas').hidden = !shown.replicas;
  $('replicas').href = link('diagnosis', { tenant: shown.tenant, key: visible(shown.key) });
}

function create() {
  $('value-name').textContent = 'New key';
  edit();
  editor.elements.key.focus();
}

function edit() {
  setMode('edit');
  fillEditor(shown, save);
}

function close(next = '', deleted = false) {
  opened = undefined;
  shown.done(next, deleted);
}

// send makes a change if the key has a version, or without one if the key is absent. It returns the error, if any.
async function send(method, parameters, version, body) {
  const headers = version ? { 'If-Match': `"${version}"` } : { 'If-None-Match': '*' };
  sending = { key: shown, controller: new AbortController() };
  $('value-error').textContent = '';
  showSending();
  try {
    await change(api(shown.tenant, 'keys/', parameters), { method, headers, body }, sending.controller);
    return undefined;
  } catch (error) {
    return error;
  } finally {
    sending = undefined;
    showSending();
  }
}

function mustWait() {
  if (sending && !isSending()) $('value-error').textContent = 'Wait until the previous change has ended.';
  return !!sending;
}

async function save(key, text, expiry, version) {
  if (mustWait()) return;
  const asked = shown, body = new Blob([text], { type: 'application/octet-stream' });
  const error = await send('PUT', { key, ...expiry }, version, body);
  if (!error) {
    finishSave(asked, key);
    return;
  }

  // Even an equal text is somebody else's, unless an earlier attempt may have stored it.
  const path = api(asked.tenant, 'keys/', { key }), mayBeOwn = path === doubted;
  if (isInDoubt(error)) doubted = path;
  const now = isConflict(error) && (mayBeOwn || !asked.isNew) ? await readKey({ ...asked, key }) : { error };
  const hasText = mayBeOwn && now.text === text;
  if (hasText && expiry.keep_ttl) {
    finishSave(asked, key);
  } else if (hasText && asked === shown) {
    await save(key, text, expiry, now.version); // An equal text does not show that the key has the typed expiry too.
  } else if (isKnown(now) && asked === shown && !asked.isNew) {
    shown = now;
    compareWith(now);
    $('value-error').textContent = mayBeOwn
      ? 'The key has changed, so this was not saved. Your earlier attempt may have been.'
      : 'Nothing was saved, because the key has changed.';
    now.changed();
  } else {
    fail(asked, key, error);
  }
}

function finishSave(asked, key) {
  doubted = undefined;
  dropDraft(asked);
  succeed(asked, `Saved ${nameOf(key)}`, key);
}

async function remove() {
  if (mustWait()) return;
  const asked = shown, error = await send('DELETE', { key: asked.key }, asked.version);
  // After a lost response, the key is gone already.
  const isGone = !error || (isConflict(error) && isAbsent(await readKey(asked)));
  if (isGone) succeed(asked, `Deleted ${nameOf(asked.key)}`);
  else fail(asked, asked.key, error);
}

function succeed(asked, notice, next) {
  notify(notice);
  if (isShown(asked)) close(next, !next);
  asked.changed();
}

const isConflict = (error) => error.reason === 'CONDITION_NOT_MET';

function fail(asked, key, error) {
  const conflict = asked.isNew ? 'A key with this name exists already.'
    : 'The key has changed since it was shown, and was left alone. Reload to see it.';
  const text = isConflict(error) ? conflict : withSpellings(explainFailure(error));
  if (isShown(asked)) $('value-error').textContent = text;
  else notify(`${nameOf(key)}: ${text}`);
}

$('value-card').addEventListener('keydown', (event) => {
  if (event.key === 'Escape' && editor.hidden) close();
  if (event.key === 'Enter' && (event.ctrlKey || event.metaKey) && !editor.hidden) editor.requestSubmit();
});
$('edit').addEventListener('click', () => {
  edit();
  editor.elements.value.focus();
});
// A terminal obeys pasted control characters, so the clipboard gets their escapes.
$('copy-key').addEventListener('click', () => copy(visible(shown.key), $('stored-key')));
$('reload').addEventListener('click', load);
$('close').addEventListener('click', () => close());
$('cancel').addEventListener('click', () => {
  if (isSending()) {
    sending.controller.abort(); // A request that still waits in the browser is then never sent.
    return;
  }
  doubted = undefined;
  dropDraft(shown);
  if (shown.isNew) close();
  else load();
});
$('delete').addEventListener('click', () => {
  const spelling = spell(shown.key);
  $('doomed').textContent = visible(spelling === shown.key ? spelling : `${spelling} (${shown.key})`);
  $('confirm').showModal();
});
$('confirmed').addEventListener('click', remove);
$('notice').addEventListener('animationend', (event) => event.target.remove());
addEventListener('hashchange', closeQuestions); // Another view would lie behind the question.
