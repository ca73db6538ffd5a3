// The console reads a stream of states and shows them.
import { $, clock, duration, element, line, number, row, visible } from './dom.js';
import { offerTenants, showData, useSession } from './data.js';
import { showIndexes } from './indexes.js';
import { renewReplicas, showReplicas } from './key.js';
import { go, linkWith, offer } from './views.js';
import { addPoints, showPeriod } from './chart.js';
import { showFaults } from './faults.js';
import { askForToken, read, signedOut } from './api.js';
import { follow } from './streams.js';
import { offerTenantButtons, showFirstTenants, showTenants } from './tenants.js';
import { offerTenantForms, showTenant } from './tenant.js';

const severities = ['good', 'warn', 'bad'];
const rest = 15; // rows that a table shows at most
let session, requests = [];
let diagnosis = {}; // The state of that view, when it was last shown.

// once calls show if its data differs from that of the last call. So the elements stay in
// place for somebody who reads, selects or has the focus there.
const last = new Map();
function once(show, data) {
  const text = JSON.stringify(data);
  if (last.get(show) === text) return;
  last.set(show, text);
  show(data);
}

// show takes a state. A fresh one has all points and events, and the following ones only the new.
function show(s, fresh) {
  document.body.classList.remove('stale');
  $('node').textContent = s.node_id;
  once(showFindings, s.findings);
  $('about').textContent = [s.version, s.started_at > 0 && `up ${duration((s.at - s.started_at) / 1000)}`,
    s.backup_at > 0 && `backup ${duration(Math.max(s.at - s.backup_at, 0) / 1000)} ago`,
    ...s.stores.map((d) => `${d.name} ${d.up ? duration(d.took_ms / 1000) : 'down'}`)].filter(Boolean).join(' · ');
  once(showAddresses,
    [['gRPC', s.coordinators?.find((c) => c.id === s.node_id)?.grpc], ['Redis', s.redis], ['HTTP', s.http]]);
  once(showFaults, (session.replicas && s.stopped) || {});
  showTiles(s);
  if (fresh || s.points) addPoints(s.points || [], fresh);
  if (fresh) $('events').replaceChildren();
  (s.events || []).forEach(showEvent);
  once(showMigration, s.migration);
  once(showNodes, s.nodes || []);
  renewReplicas(s.nodes || []);
  once(showCoordinators, (s.coordinators || []).map((c) => [
    c.id + (c.id === s.node_id ? ' (this one)' : ''), c.version,
    duration((s.at - c.started_at) / 1000), c.grpc, c.ops,
  ]));
  once(offerTenants, (s.tenants || []).map((t) => t.id).sort());
  showFirstTenants(s.tenants || []);
  once(showRejections, s.rejections || []);
  once(showCollections, s.collections || []);
  for (const e of document.querySelectorAll('[data-total]')) e.textContent = number(s.repairs[e.dataset.total]);
  for (const e of document.querySelectorAll('[data-transactions]')) {
    e.textContent = number(s.transactions[e.dataset.transactions]);
  }
  if (s.requests) {
    requests = s.requests;
    showRequests();
  }
}

// withCommands turns text between backquotes into elements.
const withCommands = (text) => text.split('`').map((part, i) => (i % 2 ? element('code', {}, part) : part));

// Advice leaves the verdict as it is, but a tick would claim that nothing is left to do.
const colourOf = (finding) => (!finding.severity && finding.do ? 'warn' : severities[finding.severity]);

function showFindings(findings) {
  $('views').dataset.verdict = severities[findings[0].severity];
  $('verdict').replaceChildren(...findings.map((f) => element('div', { class: `finding ${colourOf(f)}` },
    element('h2', {}, f.what), element('p', {}, f.means),
    f.do && element('p', { class: 'do' }, ...withCommands(f.do)))));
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
  $('events').prepend(element('li', { class: severities[e.severity] },
    element('time', { datetime: new Date(e.at).toISOString() }, clock(e.at)), element('span', {}, e.text)));
  if ($('events').children.length > 200) $('events').lastChild.remove();
}

// showMigration shows the progress, which only the coordinator in charge of the change knows.
function showMigration(m) {
  $('migration').hidden = !m?.of;
  if (!m?.of) return;
  $('migration').firstElementChild.value = m.part;
  $('migration').lastElementChild.textContent =
    `${m.what}: ${number(m.keys)} of about ${number(m.of)} records, including internal ones`;
}

function showNodes(nodes) {
  const table = $('nodes');
  table.tBodies[0].replaceChildren(...nodes.flatMap((n) => {
    const apart = Math.abs(n.clock_s) >= 2;
    const rows = [row(table, [n.id, [n.state, { up: 'good', down: 'bad' }[n.state] || 'warn'], n.address,
      n.keys || n.disk ? number(n.keys) : '–',
      [n.disk ? (n.disk * 100).toFixed(0) + ' %' : '–', n.disk > 0.85 ? 'bad' : ''],
      number(n.calls.per_s), duration(n.calls.p95),
      [number(n.errors), n.errors ? 'bad' : ''],
      [number(n.hints) + (n.hints ? `, since ${duration(n.oldest_s)}` : ''), n.hints ? 'warn' : ''],
      [number(n.dirty_ranges), n.dirty_ranges ? 'warn' : '']], { 'data-node': n.id, 'data-state': n.state })];
    if (n.reason) rows.push(line(table, n.reason, 'bad'));
    if (apart) {
      rows.push(line(table,
        `Its clock is ${duration(Math.abs(n.clock_s))} ${n.clock_s > 0 ? 'ahead' : 'behind'}.`, 'warn'));
    }
    return rows;
  }));
  if (!nodes.length) table.tBodies[0].append(line(table, 'none yet', 'dim'));
}

function showCoordinators(coordinators) {
  const table = $('coordinators');
  table.tBodies[0].replaceChildren(...coordinators.map((c) => row(table, c)));
  if (!coordinators.length) table.tBodies[0].append(line(table, 'not known yet', 'dim'));
}

function showRejections(rejections) {
  const table = $('rejections');
  table.tBodies[0].replaceChildren(...rejections.slice(0, rest).map((r) =>
    row(table, [r.reason, r.protocol, r.command || '–', number(r.count)])));
  if (!rejections.length) table.tBodies[0].append(line(table, 'none', 'dim'));
  if (rejections.length > rest) {
    table.tBodies[0].append(line(table, `and ${rejections.length - rest} more in the metrics`, 'dim'));
  }
}

function showCollections(collections) {
  const table = $('collections');
  table.closest('section').hidden = !collections.length;
  table.tBodies[0].replaceChildren(...collections.map((c) =>
    row(table, [c.tenant, number(c.members), visible(c.key) + (c.database ? ` (database ${c.database})` : '')])));
}

function showRequests() {
  const table = $('requests'), filter = $('requests-tenant'), chosen = diagnosis.of ?? '';
  const tenants = [...new Set(requests.map((r) => r.tenant))].sort();
  if (chosen && !tenants.includes(chosen)) tenants.push(chosen);
  filter.replaceChildren(
    element('option', { value: '' }, 'all tenants'),
    ...tenants.map((t) => element('option', {}, t)));
  filter.value = chosen;
  const order = $('requests-order').value = diagnosis.order === 'took_ms' ? 'took_ms' : 'last';
  const shown = requests.filter((r) => !chosen || r.tenant === chosen).sort((a, b) => b[order] - a[order]);
  table.tBodies[0].replaceChildren(...shown.map((r) => row(table, [
    clock(r.last), r.operation, r.tenant, [r.outcome, r.failed ? 'bad' : ''], number(r.count),
    duration(r.took_ms / 1000), visible(r.key || ''), r.error])));
  if (!shown.length) table.tBodies[0].append(line(table, 'none', 'dim'));
}

$('filter').addEventListener('change', () => {
  go(linkWith({ of: $('requests-tenant').value, order: $('requests-order').value }));
});

function showLostConnection(error) {
  console.warn(error);
  document.body.classList.add('stale');
  once(showFindings, [{
    severity: 2,
    what: 'This page has no connection to the coordinator.',
    means: 'It shows the last known state, and tries again.',
    do: '',
  }]);
}

function showTenantsView(state) {
  showTenants(state);
  if (session.manages) showTenant(state);
}

function showDiagnosis(state) {
  if (session.replicas) showReplicas(state);
  if (!state) return;
  diagnosis = state;
  showRequests();
}

// begin asks what the token permits, and offers those views.
async function begin() {
  try {
    session = await read('console/session');
  } catch (error) {
    if (error.status === 403) askForToken(error.message);
    showFindings([{ severity: 2, what: error.message, means: 'This page tries again.' }]);
    if (!signedOut()) setTimeout(begin, 2000);
    return;
  }
  session.grants ??= [];
  if (!session.status && !session.grants.length) {
    askForToken('This token names no tenant, and has neither the role admin nor monitor.');
    return;
  }
  useSession(session);
  $('verdict').hidden = $('footer').hidden = !session.status;
  $('key-card').hidden = !session.replicas;
  offerTenantButtons(session.manages);
  offerTenantForms(session.manages);
  $('no-data').hidden = session.grants.length > 0;
  offer({
    ...(session.status && { overview: showPeriod, tenants: showTenantsView, diagnosis: showDiagnosis }),
    ...(session.manages && { indexes: showIndexes }),
    ...(session.grants.length && { data: showData }),
  });
  if (session.status) follow('console/events', {}, show, showLostConnection);
}

showRequests();
begin();
