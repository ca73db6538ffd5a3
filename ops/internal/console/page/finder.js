// The form above the data view. People type spellings into it, and it makes links with the stored names.
import { api, isOutage, read } from './api.js';
import { $, element, fromVisible, visible } from './dom.js';
import { showNoPlace } from './filter.js';
import { grantedBelow, mayRead } from './grants.js';
import { findBound, findPrefixes } from './search.js';
import { spell, withSpellings } from './spelling.js';
import { go, goTyped, link } from './views.js';

const form = $('browse'), nameFields = ['prefix', 'start', 'end'];
let at, onSearch, typing, searching;
let failed; // The options of a search that an outage has failed.
// What the last search has made of each field: the typed text, its stored form, and other readings that have keys.
let typed = {};

// hasParts reports whether a state of the view shows keys by their parts. Other delimiters would cut through those.
export const hasParts = (state) => !state.show && (!state.folders || state.folders === 'none');

function spelling(state, name) {
  const stored = state[name] ?? '';
  return hasParts(state) ? visible(spell(fromVisible(stored))) : stored;
}

// showFinder fills the form from a state of the view. A search calls searched() before it changes the state.
export function showFinder(state, searched) {
  cancelSearch();
  at = state;
  onSearch = searched;
  for (const name of ['tenant', 'show', 'folders']) form.elements[name].value = at[name] ?? '';
  for (const name of nameFields) {
    if (typed[name]?.stored !== (at[name] ?? '')) delete typed[name];
    form.elements[name].value = typed[name]?.text ?? spelling(at, name);
  }
  form.elements.reverse.checked = !!at.reverse;
  if (at.start || at.end || at.reverse) $('range').open = true;

  const others = (typed.prefix?.others ?? []).map((prefix) =>
    element('a', { href: link('data', { ...at, prefix, key: '', new: '', filter: '', skip: '' }) }, prefix));
  $('other-readings').replaceChildren(...others);
  $('other-readings').parentElement.hidden = !others.length;
}

export function cancelSearch() {
  clearTimeout(typing);
  searching = failed = undefined;
}

export const retrySearch = () => failed && search(failed);

// probe returns the first name with a prefix, as search.js needs it. It asks nothing that the token may not know.
async function probe(tenant, prefix) {
  if (!mayRead(tenant, prefix)) return grantedBelow(tenant, prefix)[0];
  try {
    const page = await read(api(tenant, 'keys', { prefix, page_size: 1 }));
    return page.keys[0] ?? (page.next_page_token ? '' : undefined);
  } catch (error) {
    // One reading may be too long for a key, or have a NUL, although another one exists.
    if (error.status === 400) return undefined;
    throw error;
  }
}

async function interpret(state, name) {
  const text = state[name], probeTenant = (prefix) => probe(state.tenant, prefix);
  // A name from a link is exact, whatever else its spelling could mean.
  if (!typed[name] && text === spelling(at, name)) return { stored: at[name] ?? '' };
  if (!text || !hasParts(state)) return { text, stored: text };
  if (name !== 'prefix') return { text, stored: visible(await findBound(fromVisible(text), probeTenant)) };
  const [{ prefix, isKey }, ...others] = await findPrefixes(fromVisible(text), probeTenant);
  return { text, stored: visible(prefix), isKey, others: others.map((other) => visible(other.prefix)) };
}

// showFailure goes to the top of a state's tenant, and keeps the typed names. Otherwise the previous key would stay
// open, and could be changed, beside the name of another key or tenant.
function showFailure(state, error, step) {
  typed = Object.fromEntries(nameFields.map((name) => [name, { text: state[name], stored: '' }]));
  step(link('data', { ...state, prefix: '', start: '', end: '' }));
  showNoPlace(withSpellings(error.message));
}

// search lists what the form asks for. With opens, it also opens a key that has exactly the typed name.
// step is the function that goes to the resulting link.
async function search({ step, opens }) {
  cancelSearch();
  const state = searching = Object.fromEntries(new FormData(form));
  if (!state.tenant) return;
  const meanings = await Promise.all(nameFields.map((name) => interpret(state, name))).catch((error) => error);
  if (state !== searching) return;
  onSearch();
  if (meanings instanceof Error) {
    showFailure(state, meanings, step);
    // The next attempt takes this one's place in the history.
    if (isOutage(meanings)) failed = { step: (hash) => go(hash, true), opens };
    return;
  }

  typed = {};
  nameFields.forEach((name, i) => {
    state[name] = meanings[i].stored;
    if (meanings[i].text !== undefined) typed[name] = meanings[i];
  });
  // The card of any other key would pass for the result of this search.
  const isOpen = state.tenant === at.tenant && state.prefix === at.key;
  step(link('data', { ...state, key: (isOpen || (opens && typed.prefix?.isKey)) && state.prefix }));
}

form.addEventListener('input', (event) => {
  cancelSearch();
  typing = setTimeout(search, 250, { step: event.target.type === 'text' ? goTyped : go });
});
form.addEventListener('submit', (event) => {
  event.preventDefault();
  search({ step: (hash) => goTyped(hash, true), opens: true });
});
