// The drawing of a cluster: members on a ring, clients at the left, and what is between them.
/* global h */
/* exported drawCluster, drawTraffic, middleOf, CANVAS */

/** @typedef {'primary' | 'candidate' | 'follower' | 'paused' | 'troubled' | 'down'} Stance */
/** @typedef {{ name: string, stance: Stance, note: string }} Member */
/** @typedef {{ ends: [number, number], kind: 'plain' | 'cut' | 'busy' }} Link The ends count members, and then clients. */
/** @typedef {{ members: Member[], clients: string[], links: Link[] }} Cluster */
/** @typedef {{ from: number, to: number, part: number, kind: string, label: string, hue: number }} Dot `part` is of the way. */

const CANVAS = { width: 440, height: 335 };

/** @param {Cluster} cluster */
const radiusOf = (cluster) => (cluster.members.length > 5 ? 22 : 30);

/**
 * The middle of a member or of a client.
 * @param {Cluster} cluster
 * @param {number} place
 */
function middleOf({ members, clients }, place) {
  const count = members.length;
  if (place >= count) return { x: 42, y: 44 + 54 * (place - count) };
  const angle = 2 * Math.PI * place / count;
  const [y, high] = count === 3 ? [182, 128] : [158, 112];
  return { x: (clients.length ? 245 : 220) + 150 * Math.sin(angle), y: count === 1 ? y : y - high * Math.cos(angle) };
}

/**
 * @param {string} text
 * @param {number} most
 */
const shortened = (text, most) => ([...text].length > most ? `${[...text].slice(0, most - 1).join('')}…` : text);

/**
 * @param {Cluster} cluster
 * @returns {Element} An SVG, whose last child takes what drawTraffic returns.
 */
function drawCluster(cluster) {
  const radius = radiusOf(cluster);
  /** @param {number} place */
  const move = (place) => `translate(${middleOf(cluster, place).x} ${middleOf(cluster, place).y})`;
  const links = cluster.links.map(({ ends, kind }) => {
    const [one, other] = ends.map((end) => middleOf(cluster, end));
    return h('line', { class: `link ${kind}`, x1: one.x, y1: one.y, x2: other.x, y2: other.y });
  });
  const members = cluster.members.map(({ name, stance, note }, place) => {
    // A name that does not fit into the circle stands below it.
    const fits = [...name].length <= radius / 6;
    const below = [!fits && shortened(name, 16), note].filter((line) => line !== false);
    return h('g', { class: `member ${stance}`, 'data-member': name, transform: move(place) },
      h('circle', { r: radius }),
      stance === 'primary' && h('path', { class: 'crown', d: `M -11 ${-radius - 5} l -3 -13 l 8 6 l 6 -10 l 6 10 l 8 -6 l -3 13 z` }),
      fits && h('text', { class: [...name].length > 3 ? 'name long' : 'name' }, name),
      below.map((line, number) => h('text', { class: 'note', y: radius + 17 + 14 * number }, line)));
  });
  const clients = cluster.clients.map((name, place) => h('g', { class: 'client', transform: move(cluster.members.length + place) },
    h('rect', { x: -32, y: -17, width: 64, height: 34, rx: 7 }), h('text', {}, name)));
  const words = cluster.members.map(({ name, note }) => `${name}: ${note}`).join('; ');
  return h('svg', { class: 'cluster', viewBox: `0 0 ${CANVAS.width} ${CANVAS.height}`, role: 'img', 'aria-label': words },
    links, members, clients, h('g'));
}

/**
 * Messages on their way, and for each member the part of its election timeout that is left.
 * @param {Cluster} cluster
 * @param {Dot[]} dots
 * @param {(number | null)[]} timers
 * @returns {Element[]}
 */
function drawTraffic(cluster, dots, timers) {
  const rings = timers.flatMap((left, place) => {
    const { x, y } = middleOf(cluster, place);
    return left == null ? [] : h('circle', {
      class: 'timer', r: radiusOf(cluster) + 5, pathLength: 1, 'stroke-dasharray': `${left} 1`, transform: `translate(${x} ${y}) rotate(-90)`,
    });
  });
  return [...rings, ...dots.map(({ from, to, part, kind, label, hue }) => {
    const [start, end] = [middleOf(cluster, from), middleOf(cluster, to)];
    const length = Math.hypot(end.x - start.x, end.y - start.y);
    const [alongX, alongY] = [(end.x - start.x) / length, (end.y - start.y) / length];
    // A message begins and ends at the edge of a member, and keeps to the right.
    const way = radiusOf(cluster) + part * (length - 2 * radiusOf(cluster));
    const [x, y] = [start.x + alongX * way - 5 * alongY, start.y + alongY * way + 5 * alongX];
    return h('g', { class: `message ${kind}`, style: `--hue: ${hue}`, transform: `translate(${x} ${y})` },
      h('circle', { r: label ? 10 : kind === 'routine' ? 3 : 6 }), label && h('text', {}, label));
  })];
}
