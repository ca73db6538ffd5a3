// The ring: which node holds each range of keys.

export const nodeColor = (i) => `var(--c${i % 6})`;

function svg(name, attributes = {}, ...children) {
  const e = document.createElementNS('http://www.w3.org/2000/svg', name);
  for (const [k, v] of Object.entries(attributes)) e.setAttribute(k, v);
  e.append(...children);
  return e;
}

const at = (radius, part) => {
  const angle = part * 2 * Math.PI - Math.PI / 2;
  return [radius * Math.cos(angle), radius * Math.sin(angle)];
};

const arc = (inner, outer, from, to) => {
  const large = to - from > 0.5 ? 1 : 0;
  const [a, b] = at(outer, from), [c, d] = at(outer, to), [e, f] = at(inner, to), [g, h] = at(inner, from);
  return `M${a} ${b}A${outer} ${outer} 0 ${large} 1 ${c} ${d}L${e} ${f}A${inner} ${inner} 0 ${large} 0 ${g} ${h}Z`;
};

// drawRing draws the ranges, one path for each node, and the position of a key. The
// nodes that hold the key have colours.
export function drawRing(target, ring, place, replicas) {
  const paths = ring.nodes.map(() => '');
  let from = 0;
  ring.ends.forEach((end, i) => {
    if (end > from) paths[ring.owner[i]] += arc(70, 96, from, end);
    from = end;
  });
  // The range after the last end belongs to the first arc.
  if (ring.ends.length && from < 1) paths[ring.owner[0]] += arc(70, 96, from, 1 - 1e-9);
  if (ring.nodes.length === 1) paths[0] = arc(70, 96, 0, 0.5) + arc(70, 96, 0.5, 1 - 1e-9);
  const [x1, y1] = at(62, place), [x2, y2] = at(106, place);
  target.replaceChildren(...ring.nodes.map((id, i) => {
    const n = replicas.indexOf(id);
    return svg('path', { d: paths[i], 'data-node': id, fill: n < 0 ? 'var(--line)' : nodeColor(n) },
      svg('title', {}, id));
  }), svg('text', { 'text-anchor': 'middle', y: -2 }, `${replicas.length} of ${ring.nodes.length}`),
  svg('text', { 'text-anchor': 'middle', y: 14 }, 'nodes hold it'),
  svg('line', { x1, y1, x2, y2, stroke: 'var(--text)', 'stroke-width': 3 }),
  svg('circle', { cx: x2, cy: y2, r: 5, fill: 'var(--text)', id: 'ring-key' }));
}
