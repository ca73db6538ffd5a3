// The steps of a read over time.
import { duration, element } from './dom.js';

// drawTrace draws a response of /console/trace.
export function drawTrace(target, a, level) {
  const end = Math.max(a.end_us, 1);
  const rows = (a.rows || []).map((r) => {
    const bar = element('span', {
      class: ['bar', r.failed && 'failed', r.open && 'open', r.hedge && 'hedge', r.from_us === r.to_us && 'point']
        .filter(Boolean).join(' '),
    });
    bar.style.left = `${100 * r.from_us / end}%`;
    bar.style.width = `${100 * (r.to_us - r.from_us) / end}%`;
    return element('li', { 'data-what': r.what }, element('span', {}, `${r.node} ${r.what}`.trim()),
      element('span', { class: 'track', 'aria-hidden': 'true' }, ...(r.skipped ? [] : [bar])),
      element('span', { class: r.failed || r.skipped ? 'bad' : 'dim' }, r.note));
  });
  const head = `Read at ${level}: ${a.error || (a.found ? 'found' : 'absent')}, in ${duration(a.took_ms / 1000)}; ` +
    `the time axis covers ${duration(end / 1e6)}${a.version ? `, the version is ${a.version}` : ''}`;
  target.replaceChildren(
    element('p', { class: a.error ? 'bad' : '' }, head),
    element('ol', { class: 'trace' }, ...rows),
    a.left_out ? `and ${a.left_out} more steps` : '');
}
