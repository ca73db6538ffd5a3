// The console reads a stream of states and shows them.
import { $, bytes, clock, duration, element, line, number, row, visible } from '/console/dom.js';
import { showTenantNames } from '/console/browse.js';
import { addPoints } from '/console/chart.js';
import { showFaults } from '/console/faults.js';
import { askForToken, headers } from '/console/login.js';

const severities = ['good', 'warn', 'bad'];
const rest = 15; // rows that a table shows at most
let requests = [], fresh = true;

// once calls show if its data differs from that of the last call. So the elements stay in
// place for somebody who reads, selects or has the focus there.
const last = new Map();
function once(show, data) {
  const text = JSON.stringify(data);
  if (last.get(show) === text) return;
  last.set(show, text);
  show(data);
}

function show(s) {
  document.title = `PairDB ${s.node_id}`;
  $('browse-card').hidden = $('key-form').hidden = !s.shows_keys;
  $('key-off').hidden = s.shows_keys;
  $('node').textContent = s.node_id;
  once(showFindings, s.findings);
  $('about').textContent = [s.version, s.started_at > 0 && `up ${duration((s.at - s.started_at) / 1000)}`,
    s.backup_at > 0 && `backup ${duration(Math.max(s.at - s.backup_at, 0) / 1000)} ago`,
    ...s.stores.map((d) => `${d.name} ${d.up ? duration(d.took_ms / 1000) : 'down'}`)].filter(Boolean).join(' · ');
  once(showAddresses, [['gRPC', s.coordinators?.find((c) => c.id === s.node_id)?.grpc], ['Redis', s.redis], ['HTTP', s.http]]);
  once(showFaults, s.stopped || {});
  showTiles(s);
  if (fresh || s.points) addPoints(s.points || [], fresh);
  if (fresh) $('events').replaceChildren();
  (s.events || []).forEach(showEvent);
  once(showMigration, s.migration);
  once(showNodes, s.nodes || []);
  once(showCoordinators, (s.coordinators || []).map((c) => [c.id + (c.id === s.node_id ? ' (this one)' : ''), c.version, duration((s.at - c.started_at) / 1000), c.grpc, c.ops]));
  once(showTenants, s.tenants || []);
  once(showRejections, s.rejections || []);
  once(showCollections, s.collections || []);
  for (const e of document.querySelectorAll('[data-total]')) e.textContent = number(s.repairs[e.dataset.total]);
  for (const e of document.querySelectorAll('[data-transactions]')) e.textContent = number(s.transactions[e.dataset.transactions]);
  if (s.requests) {
    requests = s.requests;
    showRequests();
  }
  fresh = false;
}

// withCommands turns text between backquotes into elements.
const withCommands = (text) => text.split('`').map((part, i) => (i % 2 ? element('code', {}, part) : part));

function showFindings(findings) {
  $('verdict').replaceChildren(...findings.map((f) => element('div', { class: `finding ${severities[f.severity]}` },
    element('h2', {}, f.what), element('p', {}, f.means), f.do && element('p', { class: 'do' }, ...withCommands(f.do)))));
}

function showAddresses(all) {
  $('addresses').textContent = all.filter(([, address]) => address).map((pair) => pair.join(' ')).join(' · ');
}

function showTiles(s) {
  const rate = (n) => `${number(n)}/s`;
  $('t-reads').textContent = rate(s.reads.per_s);
  $('t-writes').textContent = rate(s.writes.per_s);
  $('t-read-p95').textContent = duration(s.reads.p95);
  $('t-write-p95').textContent = duration(s.writes.p95);
  $('t-failed').textContent = rate(s.failed);
  $('t-failed').className = s.failed > 0 ? 'bad' : '';
  $('t-flight').textContent = number(s.in_flight);
}

function showEvent(e) {
  $('events').prepend(element('li', { class: severities[e.severity] }, element('time', { datetime: new Date(e.at).toISOString() }, clock(e.at)), element('span', {}, e.text)));
  if ($('events').children.length > 200) $('events').lastChild.remove();
}

// showMigration shows the progress, which only the coordinator in charge of the change knows.
function showMigration(m) {
  $('migration').hidden = !m?.of;
  if (!m?.of) return;
  $('migration').firstElementChild.value = m.part;
  $('migration').lastElementChild.textContent = `${m.what}: ${number(m.keys)} of about ${number(m.of)} keys`;
}

function showNodes(nodes) {
  const table = $('nodes');
  table.tBodies[0].replaceChildren(...nodes.flatMap((n) => {
    const apart = Math.abs(n.clock_s) >= 2;
    const rows = [row(table, [n.id, [n.state, { up: 'good', down: 'bad' }[n.state] || 'warn'], n.address, n.keys || n.disk ? number(n.keys) : '–',
      [n.disk ? (n.disk * 100).toFixed(0) + ' %' : '–', n.disk > 0.85 ? 'bad' : ''], number(n.calls.per_s), duration(n.calls.p95),
      [number(n.errors), n.errors ? 'bad' : ''], [number(n.hints) + (n.hints ? `, since ${duration(n.oldest_s)}` : ''), n.hints ? 'warn' : ''],
      [number(n.dirty_ranges), n.dirty_ranges ? 'warn' : '']], { 'data-node': n.id, 'data-state': n.state })];
    if (n.reason) rows.push(line(table, n.reason, 'bad'));
    if (apart) rows.push(line(table, `Its clock is ${duration(Math.abs(n.clock_s))} ${n.clock_s > 0 ? 'ahead' : 'behind'}.`, 'warn'));
    return rows;
  }));
  if (!nodes.length) table.tBodies[0].append(line(table, 'none yet', 'dim'));
}

function showCoordinators(coordinators) {
  const table = $('coordinators');
  table.tBodies[0].replaceChildren(...coordinators.map((c) => row(table, c)));
  if (!coordinators.length) table.tBodies[0].append(line(table, 'not known yet', 'dim'));
}

function limits(l) {
  return [l.operations && `${number(l.operations)} requests/s`, l.bytes && `${bytes(l.bytes)}/s`, l.concurrency && `${number(l.concurrency)} at once`, l.stored && `${bytes(l.stored)} stored`].filter(Boolean).join(', ') || 'none';
}

function showTenants(tenants) {
  const table = $('tenants');
  showTenantNames(tenants.map((t) => t.id));
  tenants.sort((a, b) => (b.reads + b.writes) - (a.reads + a.writes) || a.id.localeCompare(b.id));
  table.tBodies[0].replaceChildren(...tenants.slice(0, rest).map((t) => row(table, [t.id, ...[t.stored, t.overhead].map((size) => t.stored < 0 ? '–' : bytes(size)), t.replication_factor || '–', number(t.reads), number(t.writes),
    [number(t.failed), t.failed ? 'bad' : ''], [number(t.rejected), t.rejected ? 'warn' : ''], t.replication_factor ? limits(t.limits) : '–'])));
  if (!tenants.length) table.tBodies[0].append(line(table, 'none yet; create one with: coordinator tenant create NAME', 'dim'));
  if (tenants.length > rest) table.tBodies[0].append(line(table, `and ${tenants.length - rest} more`, 'dim'));
}

function showRejections(rejections) {
  const table = $('rejections');
  table.tBodies[0].replaceChildren(...rejections.slice(0, rest).map((r) => row(table, [r.reason, r.protocol, r.command || '–', number(r.count)])));
  if (!rejections.length) table.tBodies[0].append(line(table, 'none', 'dim'));
  if (rejections.length > rest) table.tBodies[0].append(line(table, `and ${rejections.length - rest} more in the metrics`, 'dim'));
}

function showCollections(collections) {
  const table = $('collections');
  table.closest('section').hidden = !collections.length;
  table.tBodies[0].replaceChildren(...collections.map((c) => row(table, [c.tenant, number(c.members), visible(c.key) + (c.database ? ` (database ${c.database})` : '')])));
}

function showRequests() {
  const table = $('requests'), filter = $('requests-tenant'), chosen = filter.value;
  const tenants = [...new Set(requests.map((r) => r.tenant))].sort();
  if (chosen && !tenants.includes(chosen)) tenants.push(chosen);
  filter.replaceChildren(element('option', { value: '' }, 'all tenants'), ...tenants.map((t) => element('option', {}, t)));
  filter.value = chosen;
  const shown = requests.filter((r) => !chosen || r.tenant === chosen);
  table.tBodies[0].replaceChildren(...shown.map((r) => row(table, [clock(r.last), r.operation, r.tenant, [r.outcome, r.failed ? 'bad' : ''], number(r.count),
    duration(r.took_ms / 1000), visible(r.key || ''), r.error])));
  if (!shown.length) table.tBodies[0].append(line(table, 'none', 'dim'));
}

$('requests-tenant').addEventListener('change', showRequests);

// follow reads the stream, and reconnects when it ends.
async function follow() {
  for (let backoff = 500; ; backoff = Math.min(backoff * 2, 5000)) {
    try {
      const response = await fetch('/console/events', { headers: headers() });
      if (response.status === 401 || response.status === 403) {
        askForToken((await response.json()).error, follow);
        return;
      }
      if (!response.ok) throw new Error((await response.json()).error);
      const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
      let text = '';
      fresh = true;
      for (;;) {
        const { value, done } = await reader.read();
        if (done) break;
        text += value;
        const events = text.split('\n\n');
        text = events.pop();
        for (const event of events) {
          const data = event.split('\n').find((l) => l.startsWith('data: '));
          if (data) show(JSON.parse(data.slice(6)));
        }
        document.body.classList.remove('stale');
        backoff = 500;
      }
    } catch (error) {
      console.warn(error);
    }
    document.body.classList.add('stale');
    once(showFindings, [{ severity: 2, what: 'This page has no connection to the coordinator.', means: 'It shows the last known state, and tries again.', do: '' }]);
    await new Promise((resume) => setTimeout(resume, backoff));
  }
}

showRequests();
follow();
