// Requests to the coordinator, and the token, which the browser keeps until the tab is closed.
// All paths are relative, so that a proxy can serve the page under a prefix.
import { $ } from './dom.js';

const token = sessionStorage.getItem('token');

// request returns a successful response. An error has the status and the fields of the coordinator's response.
export async function request(path, { headers, ...options } = {}) {
  if (token) headers = { ...headers, Authorization: `Bearer ${token}` };
  const response = await fetch(path, { ...options, headers, cache: 'no-store' }).catch(() => {
    throw new Error('The coordinator does not respond.');
  });
  if (response.ok) return response;
  const body = await response.json().catch(() => ({ error: `The response has the status ${response.status}.` }));
  const error = Object.assign(new Error(body.error), body, { status: response.status });
  if (error.status === 401) askForToken(token ? error.message : '');
  throw error;
}

export const read = async (path, options) => (await request(path, options)).json();

// query encodes the parameters that have a value.
export const query = (parameters) => `${new URLSearchParams(Object.entries(parameters).filter(([, value]) => value))}`;

// api returns the path of a tenant's route in the HTTP API.
export function api(tenant, route, parameters = {}) {
  const path = `console/v1/tenants/${encodeURIComponent(tenant)}/${route}`, search = query(parameters);
  return search ? `${path}?${search}` : path; // The API refuses a POST whose path ends with a question mark.
}

// explainFailure returns the message of a change that has failed, and says if the change is in doubt.
export function explainFailure(error) {
  const refused = error.outcome ? error.outcome === 'not_applied' : error.status < 500;
  return refused ? error.message : `The change may have taken effect, or not. ${error.message}`;
}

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
function useToken(text) {
  sessionStorage.setItem('token', text);
  location.reload();
}

$('account').hidden = !token;
$('logout').addEventListener('click', () => useToken(''));
$('login').addEventListener('submit', (event) => {
  event.preventDefault();
  useToken($('token').value.trim());
});
