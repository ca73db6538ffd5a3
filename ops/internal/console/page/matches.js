// Shows a query while it runs: its matches, its count and progress, and its command line.
import { isOutage } from './api.js';
import { commandOf } from './command.js';
import { hintFor, whyNoIndex } from './conditions.js';
import { copy } from './copy.js';
import { $, count, element, readable, visible } from './dom.js';
import { hidePages, showPages } from './pages.js';
import { Query } from './query.js';
import { withSpellings } from './spelling.js';
import { showKeys } from './table.js';

// shown has the place and the query. Its field running stops a run, paused says that the count is to wait, and drawn
// has the page and the number of rows in the table. retry repeats a run that an outage has failed.
let shown;

const counted = (n, one, many) => `${count(n)} ${n === 1 ? one : many}`;

// showMatches shows the page of a query at a position. onTurn gets the position that somebody asks for next.
export function showMatches(place, question, position, onTurn) {
  shown = { place, onTurn, query: new Query(question, position) };
  const command = commandOf(question);
  $('command').textContent = command ?? '';
  $('command-line').hidden = !command;
  $('no-command').hidden = !!command;
  run(true);
}

export function endMatches() {
  stopQuery();
  shown = undefined;
  $('matches').hidden = true;
}

export function stopQuery() {
  shown?.running?.abort();
}

export const isPaused = () => !!shown?.paused;

export const retryQuery = () => shown?.retry?.();

// findAgain shows the same page anew, and counts again.
export function findAgain() {
  if (!shown) return;
  shown.query.recount();
  shown.query.turnTo(shown.query.page.position);
  run(true);
}

// turnMatches shows the page at a position, unless it is shown already.
export function turnMatches(position) {
  if (!shown || shown.query.page.position.before === position.before) return;
  shown.query.turnTo(position);
  run(!shown.paused); // Turning a page does not resume a count that somebody has stopped.
}

async function run(counts) {
  stopQuery();
  const asked = shown, running = shown.running = new AbortController();
  shown.paused = !counts;
  shown.retry = undefined;
  $('matches').hidden = false;
  $('no-index').hidden = true;
  $('browse-error').textContent = '';
  draw();

  let failure;
  try {
    for await (const _ of asked.query.run(running.signal, counts)) draw();
  } catch (error) {
    if (!running.signal.aborted) failure = error;
  }
  if (asked !== shown || running !== shown.running) return; // The card belongs to a later run.

  shown.running = undefined;
  shown.paused = !shown.query.isDone;
  draw();
  if (!failure) return;
  showFailure(failure);
  if (isOutage(failure)) shown.retry = () => run(counts);
}

function draw() {
  const { place, query, query: { page }, running, drawn } = shown;
  // New rows would take the focus and the selection from somebody who reads while the count goes on.
  if (drawn?.page !== page || drawn.rows !== page.entries.length) showKeys(place, [], page.entries);
  shown.drawn = { page, rows: page.entries.length };
  showPages(page.position, page.entries.length, query.pageIsFull && page.token, shown.onTurn);
  const isEmpty = page.ended && !page.entries.length;
  const none = page.position.previous ? 'No more documents match.'
    : `No documents match. ${hintFor(query.question.conditions)}`.trim();
  $('browse-empty').textContent = isEmpty ? none : '';

  const hadFocus = $('progress').contains(document.activeElement);
  $('progress').hidden = false;
  $('working').hidden = $('stop').hidden = !running;
  $('continue').hidden = !!running || query.isDone;
  $('count').replaceChildren(...describe(query, running));
  showAdvice(query.advice);
  if (hadFocus) ($('progress').querySelector('button:not([hidden])') ?? $('find')).focus();
}

function describe({ question, index, page, total: { matches, visited, ended } }, running) {
  const known = ended ? matches : Math.max(matches, page.entries.length); // The count can lag behind the page.
  const found = element('b', {}, counted(known, 'match', 'matches') + (ended ? '' : ' so far'));
  const way = question.scan ? [`scanned ${counted(visited, 'key', 'keys')}`]
    : index && [`by the index ${visible(index)}`, `visited ${counted(visited, 'entry', 'entries')}`];
  return [found, ...[...way, !ended && !running && 'paused'].filter(Boolean).map((fact) => ` · ${fact}`)];
}

function showAdvice(advice) {
  const [, text, command] = readable(advice).match(/^(.*?)(coordinator index create .*)?$/s);
  // New nodes would end the selection of somebody who copies the command while the count goes on.
  if ($('advice').textContent === text + (command ?? '')) return;
  $('advice').replaceChildren(text, ...(command ? [element('code', {}, command)] : []));
}

function showFailure(error) {
  const { total } = shown.query, lacksIndex = error.reason === 'INDEX_NOT_FOUND';
  // Only a busy or unreachable cluster may give another response to the same request.
  const isFinal = lacksIndex || (error.status < 500 && error.status !== 429 && error.reason !== 'INDEX_BUILDING');
  if (isFinal && !total.visited) {
    $('progress').hidden = true;
    hidePages();
  }
  if (!lacksIndex) {
    $('browse-error').textContent = withSpellings(error.message);
    return;
  }

  const [creation] = readable(error.message).match(/coordinator index create .*/) ?? [];
  const advice = ['For a frequent question, an administrator can create an index: ', element('code', {}, creation)];
  const cause = whyNoIndex(shown.query.question) || withSpellings(error.message);
  $('index-advice').replaceChildren(...(creation ? advice : [cause]));
  $('no-index').hidden = false;
  $('command-line').hidden = $('no-command').hidden = true;
}

$('stop').addEventListener('click', stopQuery);
$('continue').addEventListener('click', () => run(true));
$('copy-command').addEventListener('click', () => copy($('command').textContent, $('command')));
