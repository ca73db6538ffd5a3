// The token of an administrator. The browser keeps it until the tab is closed.
import { $ } from '/console/dom.js';

let token = sessionStorage.getItem('token') || '', resume;

export const headers = (more = {}) => (token ? { Authorization: `Bearer ${token}`, ...more } : more);

// askForToken shows the form for the token, which is required or was rejected, and
// calls next when there is one.
export function askForToken(message, next) {
  resume = next;
  $('login').hidden = false;
  $('main').hidden = true;
  $('login-error').textContent = token ? message : '';
  token = '';
  sessionStorage.removeItem('token');
  $('token').focus();
}

$('login').addEventListener('submit', (event) => {
  event.preventDefault();
  token = $('token').value.trim();
  sessionStorage.setItem('token', token);
  $('token').value = '';
  $('login').hidden = true;
  $('main').hidden = false;
  resume();
});
