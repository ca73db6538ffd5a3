// Streams of server-sent events. A browser has six connections to a server for all its tabs, and a stream keeps one.
// Further requests would wait without end. So only the two tabs that were used last keep their streams open.
// Other visible tabs read one event now and then, and hidden ones none.
import { request, signedOut } from './api.js';

const maxStreamingTabs = 2, glancePause = 3000, thisTab = `${Math.random()}`;
const open = new Set(); // A controller for each stream or pause, which ends when this tab gains or loses its turn.
let hasTurn = false;

const streamingTabs = () => (localStorage.getItem('streaming') ?? '').split(' ');

function noteTurn() {
  const had = hasTurn;
  hasTurn = !document.hidden && streamingTabs().includes(thisTab);
  if (hasTurn !== had) open.forEach((controller) => controller.abort());
}

function takeTurn() {
  if (!document.hidden) {
    const tabs = [...new Set([thisTab, ...streamingTabs()])];
    localStorage.setItem('streaming', tabs.slice(0, maxStreamingTabs).join(' '));
  }
  noteTurn();
}

addEventListener('storage', noteTurn);
addEventListener('focus', takeTurn);
document.addEventListener('visibilitychange', takeTurn);
takeTurn();

// duringTurn runs some work with a signal that ends with ended, or when the turn changes. That is no error.
async function duringTurn(ended, work) {
  const controller = new AbortController(), abort = () => controller.abort();
  open.add(controller);
  ended?.addEventListener('abort', abort);
  try {
    if (!ended?.aborted) await work(controller.signal);
  } catch (error) {
    if (!controller.signal.aborted) throw error;
  } finally {
    abort();
    open.delete(controller);
    ended?.removeEventListener('abort', abort);
  }
}

async function* eventsOf(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let text = '';
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const events = (text + chunk.value).split('\n\n');
    text = events.pop();
    const lines = events.flatMap((event) => event.split('\n'));
    yield* lines.filter((line) => line.startsWith('data: ')).map((line) => JSON.parse(line.slice(6)));
  }
}

// follow calls onEvent(data, isFirst) for each event of a stream, and opens the stream again until options.signal ends.
// isFirst is set for the first event of each connection. onLoss gets the error that has broken one.
export async function follow(path, options, onEvent, onLoss) {
  let failures = 0;
  async function readStream(signal) {
    let isFirst = true;
    for await (const data of eventsOf(await request(path, { ...options, signal }))) {
      const handled = onEvent(data, isFirst);
      isFirst = false;
      failures = 0;
      // onEvent may need a connection. Tabs without a turn would hold all six while they wait for one.
      if (!hasTurn) return;
      await handled;
    }
    throw new Error('The stream has ended.');
  }

  while (!signedOut() && !options.signal?.aborted) {
    try {
      if (!document.hidden) await duringTurn(options.signal, readStream);
    } catch (error) {
      failures++;
      onLoss(error);
    }
    const pause = !hasTurn ? glancePause : failures && Math.min(250 * 2 ** failures, 5000);
    await duringTurn(options.signal, (signal) => new Promise((resume) => {
      setTimeout(resume, pause);
      signal.addEventListener('abort', resume);
    }));
  }
}
