// Views and their links. The state is in the fragment of the URL, as in #data?tenant=shop&key=cart.
import { query } from './api.js';
import { $ } from './dom.js';

let views = {};
let isTyping; // Whether the history's entry comes from typing that may go on.

export const state = () => Object.fromEntries(new URLSearchParams(location.hash.replace(/^#(\w+(\?|$))?/, '')));
export const link = (view, parameters) => `#${view}?${query(parameters)}`;
export const linkWith = (changes) => link(currentView(), { ...state(), ...changes });

export function currentView() {
  const name = location.hash.match(/^#(\w+)(\?|$)/)?.[1];
  return Object.hasOwn(views, name) ? name : Object.keys(views)[0];
}

export function go(hash, replace) {
  history[replace || hash === location.hash ? 'replaceState' : 'pushState'](null, '', hash);
  show();
}

// goTyped is go for what somebody types. All that is typed in a row is one step of the history, up to isLast.
export function goTyped(hash, isLast) {
  const hasOwnEntry = isTyping || hash !== location.hash;
  go(hash, isTyping);
  isTyping = hasOwnEntry && !isLast;
}

function show() {
  isTyping = false;
  const view = currentView();
  document.title = `PairDB ${view}`;
  document.body.dataset.view = view;
  for (const a of $('views').children) {
    const name = a.dataset.view;
    a.hidden = !views[name];
    a.ariaCurrent = name === view ? 'page' : null;
    $(`${name}-view`).hidden = name !== view;
    if (name === view) a.href = link(view, state()); // A view opens as it was left.
  }
  for (const [name, update] of Object.entries(views)) update(name === view ? state() : undefined);
}

// offer shows the views that the token permits. Each has a function that gets its state, or nothing while it is hidden.
export function offer(permitted) {
  views = permitted;
  $('views').hidden = false;
  addEventListener('hashchange', show);
  // A link to the present address causes no hashchange, but its user wants to see what is there now.
  addEventListener('click', ({ target }) => target.closest('a')?.href === location.href && show());
  show();
}
