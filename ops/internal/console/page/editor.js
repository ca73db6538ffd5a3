// The form that edits a key or creates one. It keeps a draft of all that is typed, until that is saved or cancelled.
import { differences } from './diff.js';
import { $, fromVisible, visible } from './dom.js';
import { draftOf, setDraft } from './drafts.js';
import { fromEditable, noteOn, toEditable, withoutEscapes } from './editable.js';
import { parseExpiry } from './expiry.js';
import { isDocument, looksLikeDocument } from './json.js';
import { integerOrTime } from './spelling.js';

const form = $('editor'), fields = form.elements, lineBreak = /\r\n?|\n/g;
// The key as the card has read it, and the version that a save replaces. The two differ after a conflict.
let stored, version;
let original, untouchedText; // The text with which the edit began, as it was stored and as the field had it.
let onSave;

const draftName = ({ key, isNew }) => (isNew ? '' : key);
export const hasDraft = (key) => !!draftOf(key.tenant, draftName(key));
export const dropDraft = (key) => setDraft(key.tenant, draftName(key));

// fillEditor shows a key's draft, or else its text. save gets the key, the text, the expiry and the version.
export function fillEditor(key, save) {
  const draft = draftOf(key.tenant, draftName(key));
  stored = key;
  version = draft ? draft.version : key.version;
  original = draft?.original ?? key.text ?? '';
  untouchedText = toEditable(original).replace(lineBreak, '\n');
  onSave = save;
  fields.key.parentElement.hidden = !key.isNew;
  fields.key.value = draft?.key ?? visible(key.key);
  fields.value.value = draft?.value ?? untouchedText;
  $('editable-note').textContent = noteOn(original);
  fields.ttl.value = draft?.ttl ?? '';
  fields.ttl.placeholder = key.version ? 'unchanged' : 'never';
  offerParts();
  warnOfBrokenJSON();
  compareWith(key);
}

function keepDraft() {
  const [key, value, ttl] = [fields.key, fields.value, fields.ttl].map((field) => field.value);
  const untouched = !ttl && key === visible(stored.key) && value === untouchedText;
  setDraft(stored.tenant, draftName(stored), untouched ? undefined : { key, value, ttl, original, version });
}

const textToStore = () => withLineBreaksOf(original, fromEditable(original, fields.value.value));
const linesOf = (text) => toEditable(text).split(lineBreak);

// compareWith shows how a newer state of the key differs from the typed text.
export function compareWith(key) {
  stored = key;
  showConflict();
  const first = $('theirs').querySelector('del, ins'), context = 40;
  if (first) $('theirs').scrollTop = first.offsetTop - context;
}

function showConflict() {
  $('conflict').hidden = version === stored.version;
  if ($('conflict').hidden) return;
  $('theirs').hidden = $('legend').hidden = !stored.version;
  $('theirs').replaceChildren(differences(linesOf(stored.text ?? 'binary data'), linesOf(textToStore())));
  const change = stored.text === textToStore() ? 'has got the same text as yours.' : 'has got another value.';
  $('conflict-cause').textContent =
    `Since this edit began, the key ${stored.version ? change : 'was deleted, or has expired.'}`;
  $('overwrite').textContent = stored.version ? 'Replace it with mine' : 'Create it again';
}

// setSaving shows that the form waits for a response. Text that was typed meanwhile would not be saved.
export function setSaving(saving) {
  for (const field of [fields.key, fields.value, fields.ttl]) field.readOnly = saving;
  $('save').textContent = saving ? 'Saving…' : 'Save';
  $('cancel').textContent = saving ? 'Stop waiting' : 'Cancel';
}

// withParts returns a new key's name with integers and times as the clients store them. Its folder stays as it is.
function withParts(name) {
  const folder = name.startsWith(stored.key) ? stored.key.slice(0, stored.key.lastIndexOf('/') + 1) : '';
  return folder + name.slice(folder.length).split('/').map((segment) => integerOrTime(segment) ?? segment).join('/');
}

// offerParts lets the user choose the stored form, because only the application knows whether its 17 is text.
function offerParts() {
  const name = fromVisible(fields.key.value);
  $('use-parts').textContent = visible(withParts(name));
  $('parts-offer').hidden = !stored.isNew || withParts(name) === name;
}

// breaksDocument reports whether the typed text is no JSON document, although the key has or is meant to have one.
function breaksDocument() {
  const typed = withoutEscapes(original, fields.value.value), before = stored.text ?? '';
  const meant = looksLikeDocument(before) ? isDocument(before) : looksLikeDocument(typed);
  return meant && !isDocument(typed);
}

function warnOfBrokenJSON() {
  const maxCheckedWhileTyping = 100_000;
  const broken = fields.value.value.length <= maxCheckedWhileTyping && breaksDocument();
  $('not-json').textContent = broken ? 'This is not valid JSON.' : '';
}

// withLineBreaksOf gives a text the line breaks of its original, because a text area turns each into \n.
function withLineBreaksOf(original, typed) {
  const breaks = original.match(lineBreak) ?? [], oldLines = original.split(lineBreak), lines = typed.split('\n');
  const firstChanged = lines.findIndex((line, i) => line !== oldLines[i]), added = lines.length - oldLines.length;
  const breakAfter = (i) => breaks[i < firstChanged || firstChanged < 0 ? i : i - added] ?? breaks[0] ?? '\n';
  return lines.map((line, i) => (i < lines.length - 1 ? line + breakAfter(i) : line)).join('');
}

function typedExpiry() {
  const time = fields.ttl.value.trim();
  if (!time) return { keep_ttl: !!version };
  return time.toLowerCase() === 'never' ? {} : { ttl: `${parseExpiry(time)}ms` };
}

function save() {
  try {
    onSave(fromVisible(fields.key.value), textToStore(), typedExpiry(), version);
  } catch (error) {
    $('value-error').textContent = error.message;
    fields.ttl.focus();
  }
}

form.addEventListener('submit', (event) => {
  event.preventDefault();
  if (event.submitter === $('overwrite')) {
    version = stored.version;
    keepDraft();
    showConflict();
    $('save').focus();
  }
  if (breaksDocument()) $('confirm-text').showModal();
  else save();
});
form.addEventListener('input', keepDraft);
fields.key.addEventListener('input', offerParts);
fields.value.addEventListener('input', warnOfBrokenJSON);
fields.value.addEventListener('input', showConflict);
$('save-text').addEventListener('click', save);
$('use-parts').addEventListener('click', () => {
  fields.key.value = $('use-parts').textContent;
  fields.value.focus();
  offerParts();
  keepDraft();
});
