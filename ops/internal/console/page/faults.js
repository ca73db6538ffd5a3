// The buttons of -dev that stop and start storage nodes.
import { $, element } from './dom.js';
import { request } from './api.js';

const buttons = new Map(); // they stay in place, so that they keep the focus

export function showFaults(stopped) {
  $('faults').hidden = !Object.keys(stopped).length;
  for (const [id, isStopped] of Object.entries(stopped)) {
    if (!buttons.has(id)) {
      const button = element('button', { type: 'button', 'data-node': id });
      button.addEventListener('click', () => press(button));
      buttons.set(id, button);
      $('fault-buttons').append(button);
    }
    const button = buttons.get(id);
    button.dataset.action = isStopped ? 'start' : 'stop';
    button.className = isStopped ? '' : 'second';
    button.textContent = `${isStopped ? 'Start' : 'Stop'} ${id}`;
  }
}

async function press({ dataset: { node, action } }) {
  try {
    await request(`dev/nodes/${encodeURIComponent(node)}/${action}`, { method: 'POST' });
    $('fault-error').textContent = '';
  } catch (error) {
    $('fault-error').textContent = error.message;
  }
}
