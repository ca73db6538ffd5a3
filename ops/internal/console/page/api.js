// Requests to the coordinator, and the token, which the browser keeps until the tab is closed.
// All paths are relative, so that a proxy can serve the page under a prefix.
import { $ } from './dom.js';
import { hasDrafts, reloadWithDrafts } from './drafts.js';
import { messageOf } from './messages.js';

const token = sessionStorage.getItem('token'), changeTimeout = 30_000;

// request returns a successful response. An error has the status and the fields of the coordinator's response.
export async function request(path, { headers, ...options } = {}) {
  if (token) headers = { ...headers, Authorization: `Bearer ${token}` };
  const response = await fetch(path, { ...options, headers, cache: 'no-store' }).catch(() => {
    throw new Error('The coordinator does not respond.');
  });
  if (response.ok) return response;
  const body = await response.json().catch(() => ({ error: `The response has the status ${response.status}.` }));
  const error = Object.assign(new Error(), body, { message: messageOf(body), status: response.status });
  if (error.status === 401) askForToken(token ? error.message : '');
  throw error;
}

export const read = async (path, options) => (await request(path, options)).json();

// change is request for a write. It ends after a time, so that the page can always say what has become of it.
export async function change(path, options, controller = new AbortController()) {
  const timer = setTimeout(() => controller.abort(), changeTimeout);
  try {
    return await request(path, { ...options, signal: controller.signal });
  } catch (error) {
    throw controller.signal.aborted ? new Error('The page has stopped waiting for the response.') : error;
  } finally {
    clearTimeout(timer);
  }
}

// query encodes the parameters that have a value.
export const query = (parameters) => `${new URLSearchParams(Object.entries(parameters).filter(([, value]) => value))}`;

// api returns the path of a tenant's route in the HTTP API.
export function api(tenant, route, parameters = {}) {
  const path = `console/v1/tenants/${encodeURIComponent(tenant)}/${route}`, search = query(parameters);
  return search ? `${path}?${search}` : path; // The API refuses a POST whose path ends with a question mark.
}

// isOutage reports whether an error may end by itself, so that a panel should read again.
export const isOutage = (error) => !error.status || error.status >= 500;

export const isInDoubt = (error) => (error.outcome ? error.outcome !== 'not_applied' : isOutage(error));

// explainFailure returns the message of a change that has failed, and says if the change is in doubt.
export const explainFailure = (error) =>
  `${isInDoubt(error) ? 'The change may have taken effect, or not.' : 'Nothing was changed.'} ${error.message}`;

export const signedOut = () => !$('login').hidden;

export function askForToken(message) {
  if (signedOut()) return;
  sessionStorage.removeItem('token');
  $('login').hidden = false;
  $('content').hidden = $('views').hidden = $('account').hidden = $('footer').hidden = true;
  $('plain').hidden = isSecureContext;
  $('login-error').textContent = message;
  $('token').focus();
}

// useToken loads the page again, so that nothing remains of what the previous token has seen.
// A draft comes back only once the new token has read its key.
function useToken(text) {
  sessionStorage.setItem('token', text);
  reloadWithDrafts();
}

$('account').hidden = !token;
$('logout').addEventListener('click', () => {
  if (hasDrafts() && !confirm('Sign out, and lose the edits that are not saved?')) return;
  sessionStorage.clear();
  useToken('');
});
$('login').addEventListener('submit', (event) => {
  event.preventDefault();
  useToken($('token').value.trim());
});
