// The forms that create a tenant, freeze it and change its limits. Only the limits that the user has edited are sent.
// No form has a tenant of its own: each acts on the one that the address selects, and its button names that one.
import { api, explainFailure, isOutage, read, request } from './api.js';
import { $, notify, visible } from './dom.js';
import { revealTenant } from './tenants.js';
import { go, linkWith } from './views.js';

const creator = $('create-tenant'), editor = $('limit-tenant'), freezer = $('freeze-tenant');
const fields = [...editor.querySelectorAll('input')], noLimit = -1;
let shown = { set: {} }; // The selected tenant, with the limits that the fields had before they were edited.
let nextAttempt;

const limitsPath = (tenant) => `console/v1/tenants/${encodeURIComponent(tenant)}/limits`;
const textOf = (limit) => (limit === noLimit ? 'unlimited' : `${limit || ''}`);
const limitOf = (text) => (text === 'unlimited' ? noLimit : Number(text));
const isEdited = (field) => field.value !== textOf(shown.set[field.name]);

export function offerTenantForms(permitted) {
  $('create-card').hidden = $('limit-card').hidden = !permitted;
}

// showTenant lets the forms follow the address. Nothing that was typed or chosen for one tenant remains for the next.
export function showTenant(state) {
  clearTimeout(nextAttempt);
  if (!state) return;
  if (state.tenant !== shown.tenant) select(state.tenant);
  if (shown.tenant) readLimits();
}

function select(tenant) {
  shown = { tenant, set: {} };
  editor.reset();
  freezer.reset();
  editor.hidden = true;
  $('no-selection').hidden = !!tenant;
  $('limited').hidden = $('freeze-card').hidden = !tenant;
  $('limit-error').textContent = $('freeze-error').textContent = '';
  for (const name of document.querySelectorAll('.selected-tenant')) name.textContent = visible(tenant ?? '');
}

// readLimits renews the fields that nobody has edited.
async function readLimits() {
  const asked = shown, { set, error } = await read(limitsPath(asked.tenant)).catch((error) => ({ error }));
  if (asked !== shown) return;
  $('limit-error').textContent = error?.message ?? '';
  clearTimeout(nextAttempt);
  if (error && isOutage(error)) nextAttempt = setTimeout(readLimits, 3000);
  if (error) return;
  for (const field of fields.filter((f) => !isEdited(f))) {
    shown.set[field.name] = set[field.name];
    field.value = textOf(set[field.name]);
  }
  editor.hidden = false;
}

// onSubmit runs one action of a form at a time, and shows its error.
function onSubmit(form, alert, action) {
  let sending;
  form.addEventListener('submit', async (event) => {
    event.preventDefault();
    if (sending) return;
    sending = form.ariaBusy = true;
    alert.textContent = '';
    try {
      await action(form.elements);
    } catch (error) {
      alert.textContent = error.message;
    } finally {
      sending = form.ariaBusy = false;
    }
  });
}

// change names the tenant in its error, because another one may be selected by then.
async function change(tenant, method, path, body, notice) {
  const headers = { 'Content-Type': 'application/json' };
  await request(path, { method, headers, body: JSON.stringify(body) }).catch((error) => {
    throw new Error(`${visible(tenant)}: ${explainFailure(error)}`);
  });
  notify(notice);
}

onSubmit(creator, $('create-error'), async ({ tenant, replicas, rule }) => {
  const id = tenant.value.trim();
  const body = { tenant_id: id, replication_factor: Number(replicas.value), partition_by: rule.value };
  await change(id, 'POST', 'console/v1/tenants', body, `Created ${visible(id)}`);
  creator.reset();
  revealTenant(id);
});

onSubmit(editor, $('limit-error'), async () => {
  const asked = shown, path = limitsPath(shown.tenant);
  const edited = Object.fromEntries(fields.filter(isEdited).map((f) => [f.name, limitOf(f.value)]));
  if (!Object.keys(edited).length) return;
  const { set } = await read(path);
  if (asked !== shown) return;
  // After a lost response, a limit has its new value already.
  const isForeign = (name) => ![asked.set[name], edited[name]].map(textOf).includes(textOf(set[name]));
  if (Object.keys(edited).some(isForeign)) {
    throw new Error('A limit has changed since it was shown, and all were left alone. Cancel, and edit them again.');
  }
  await change(asked.tenant, 'PUT', path, edited, `Saved the limits of ${visible(asked.tenant)}`);
  Object.assign(asked.set, edited);
  if (asked === shown) revealTenant(asked.tenant);
});

onSubmit(freezer, $('freeze-error'), async ({ frozen }) => {
  const asked = shown, name = visible(asked.tenant), freezes = frozen.value === 'true';
  const path = api(asked.tenant, 'settings', { frozen: frozen.value });
  $('freeze-progress').textContent = `${name} waits for ${freezes ? 'the writes in progress' : 'all coordinators'}…`;
  try {
    await change(asked.tenant, 'POST', path, undefined, `${name} ${freezes ? 'is frozen' : 'accepts writes'}`);
  } finally {
    $('freeze-progress').textContent = '';
  }
  if (asked !== shown) return;
  freezer.reset();
  revealTenant(asked.tenant);
});

// A click on a tenant's row, or on its button, selects that tenant. The row's link leads to the keys instead.
$('tenants').addEventListener('click', ({ target }) => {
  const tenant = target.closest('tr:has(button)')?.dataset.tenant;
  if (tenant === undefined || target.closest('a') || !getSelection().isCollapsed) return;
  go(linkWith({ tenant }));
  $('limit-title').focus();
});

$('keep-limits').addEventListener('click', () => {
  ($('tenants').querySelector('[aria-current] button') ?? $('tenant-search')).focus();
  go(linkWith({ tenant: '' }));
});
