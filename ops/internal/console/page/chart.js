// The charts. uPlot draws them; see uplot/README.md.
import { $, clock, duration, number } from './dom.js';
import { go, linkWith } from './views.js';

const style = (name) => getComputedStyle(document.documentElement).getPropertyValue(name);
const points = []; // as the server sends them: seconds, then the values of all lines
const maxPoints = 720;

// A chart shows lines: [title, index in a point, colour, dashed].
const charts = [
  { target: $('throughput'), format: number,
    lines: [['reads', 1, '--reads'], ['writes', 2, '--writes'], ['failures', 3, '--bad']],
    scale: { range: (_, low, high) => [0, Math.max(high * 1.1, 10)] } },
  { target: $('latency'), format: duration,
    lines: [['reads, p50', 4, '--reads-median', true], ['reads, p99', 5, '--reads'],
      ['writes, p50', 6, '--writes-median', true], ['writes, p99', 7, '--writes']],
    scale: { distr: 3,
      range: (_, low, high) =>
        (high > 0 ? [10 ** Math.floor(Math.log10(low)), 10 ** Math.ceil(Math.log10(high * 1.01))] : [1e-4, 1]) },
    splits: (_, __, low, high) =>
      Array.from({ length: Math.round(Math.log10(high / low)) + 1 }, (___, i) => low * 10 ** i) },
];

const period = () => Number(document.querySelector('[name=period]:checked').value);

function data(chart) {
  const latency = chart.scale.distr === 3, from = points.length ? points.at(-1)[0] - period() : 0;
  const shown = points.filter((p) => p[0] >= from);
  return [shown.map((p) => p[0]), ...chart.lines.map((l) => shown.map((p) => (latency && !p[l[1]] ? null : p[l[1]])))];
}

const text = (chart, value) => (typeof value === 'number' ? (value ? chart.format(value) : '0') : '–');
const size = (target) => ({ width: target.clientWidth || 300, height: 200 });

// alone returns the points without a neighbour, which no line shows.
function alone(plot, line) {
  const values = plot.data[line], missing = (i) => (values[i] ?? null) === null;
  return values.flatMap((_, i) => (!missing(i) && missing(i - 1) && missing(i + 1) ? [i] : []));
}

function create(chart) {
  const axis = {
    stroke: () => style('--dim'),
    grid: { stroke: () => style('--line'), width: 1 },
    ticks: { show: false },
    font: '12px system-ui, sans-serif',
  };
  chart.plot = new uPlot({
    ...size(chart.target),
    cursor: { sync: { key: 'time' }, drag: { x: false, y: false }, points: { size: 7 } },
    legend: { markers: { dash: (plot, line) => (plot.series[line].dash ? 'dashed' : 'solid') } },
    scales: {
      x: { range: (_, low, high) => [(high || Date.now() / 1000) - period(), high || Date.now() / 1000] },
      y: chart.scale,
    },
    axes: [
      { ...axis, size: 30, space: 60,
        values: (_, marks) => marks.map((s) => clock(s * 1000, marks[1] - marks[0] < 60)) },
      { ...axis, size: 62, space: 28, splits: chart.splits, values: (_, marks) => marks.map((v) => text(chart, v)) },
    ],
    series: [
      { label: 'time', value: (_, s) => (s ? clock(s * 1000) : 'latest') },
      ...chart.lines.map(([label, , colour, dashed]) => ({
        label, stroke: () => style(colour), width: 2,
        dash: dashed && [5 * devicePixelRatio, 4 * devicePixelRatio], // uPlot scales widths, but not dashes.
        points: { show: () => false, filter: alone, size: 5 },
        value: (plot, v, line, at) => text(chart, at === null ? plot.data[line].at(-1) : v),
      })),
    ],
  }, data(chart), chart.target);
  new ResizeObserver(() => chart.target.clientWidth && chart.plot.setSize(size(chart.target))).observe(chart.target);
  // The arrow keys move the cursor from point to point.
  chart.target.tabIndex = 0;
  chart.target.setAttribute('role', 'group');
  chart.target.setAttribute('aria-label',
    `${chart.target.previousElementSibling.textContent} over time; arrow keys show the values`);
  chart.target.addEventListener('keydown', (event) => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key], last = chart.plot.data[0].length - 1;
    if (!by || last < 0) return;
    event.preventDefault();
    const stride = Math.ceil(2 * last / chart.plot.over.clientWidth) || 1; // points may be closer than pixels
    const at = Math.min(Math.max((chart.plot.cursor.idx ?? last + 1) + by * stride, 0), last);
    chart.plot.setCursor({ left: chart.plot.valToPos(chart.plot.data[0][at], 'x'), top: 10 });
  });
}

const redraw = () => charts.forEach((c) => c.plot.setData(data(c)));

// addPoints adds points and draws the charts. With restart, it drops the old ones.
export function addPoints(more, restart) {
  if (restart) points.length = 0;
  points.push(...more);
  points.splice(0, points.length - maxPoints);
  redraw();
}

charts.forEach(create);
// showPeriod takes the state of the overview.
export function showPeriod(state) {
  if (!state) return;
  const choices = [...$('period').elements];
  (choices.find((choice) => choice.value === state.period) ?? choices[0]).checked = true;
  redraw();
}

$('period').addEventListener('change', () => go(linkWith({ period: period() })));
matchMedia('(prefers-color-scheme: dark)')
  .addEventListener('change', () => charts.forEach((c) => c.plot.redraw(false)));
