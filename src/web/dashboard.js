// The page of a member: it shows the cluster as `synod status` finds it, and changes nothing.
/* global h, update, drawCluster */

/** @typedef {{ name: string, roles: { leader?: string, acceptor?: string }, lag: number | null, sync_us: number | null }} Row */
/** @typedef {{ commands_per_second: number, reads_per_second: number, commit_ms: number | null }} Rates */
/** @typedef {{ cluster: string, own: string, verdict: string, findings: { state: string, words: string }[], members: Row[], rates: Rates | null, terms?: Record<string, string> }} View */

/** The milliseconds between two questions, and those after which the member counts as silent. */
const [EVERY, PATIENCE] = [200, 1500];

/** @param {number | null | undefined} number */
const whole = (number) => (number == null ? '–' : Math.round(number).toLocaleString('en'));

/** @param {number | null | undefined} ms */
const millis = (ms) => (ms == null ? '–' : `${ms.toFixed(ms < 10 ? 2 : 0)} ms`);

/**
 * @param {Row} row
 * @returns {Member}
 */
function asMember({ name, roles, lag }) {
  const states = Object.values(roles);
  if (states.every((state) => state === 'no answer' || state === 'not known')) return { name, stance: 'down', note: states[0] };
  const trouble = states.find((state) => ['no answer', 'a stranger', 'waits'].includes(state));
  if (trouble) return { name, stance: 'troubled', note: trouble };
  if (roles.leader === 'primary' || roles.leader === 'candidate') return { name, stance: roles.leader, note: roles.leader };
  return { name, stance: 'follower', note: (lag ?? 0) >= 1000 ? `${whole(lag)} behind` : roles.leader ?? 'acceptor' };
}

/** @param {View} view */
function drawView({ cluster, own, verdict, findings, members: rows, rates, terms }) {
  const term = (/** @type {string} */ word) => terms?.[word] ?? word;
  const members = rows.map(asMember).map((member) => ({ ...member, note: term(member.note ?? '') }));
  const primary = members.findIndex(({ stance }) => stance === 'primary');
  const isBusy = Boolean(rates && rates.commands_per_second + rates.reads_per_second > 0);
  const isOutside = Boolean(own) && !rows.some(({ name }) => name === own);
  /** @type {Link[]} */
  const links = members.flatMap(({ stance }, place) => (primary < 0 || place === primary || stance === 'down' ? []
    : { ends: [primary, place], kind: isBusy ? 'busy' : 'plain' }));
  document.title = `${cluster} is ${verdict} – synod`;
  update('verdict', h('span', {}, `${cluster} is `), h('span', { class: verdict }, verdict));
  update('drawing', drawCluster({ members, clients: [], links }));
  update('figures',
    h('dl', {}, [['commands a second', whole(rates?.commands_per_second)], ['reads a second', whole(rates?.reads_per_second)],
      ['time of a commit', millis(rates?.commit_ms)]].map(([name, figure]) => h('div', {}, h('dt', {}, name), h('dd', {}, figure)))),
    h('table', {},
      h('thead', {}, h('tr', {}, ['member', 'leader', 'acceptor', 'behind', 'last sync'].map((it) => h('th', { scope: 'col' }, term(it))))),
      h('tbody', {}, rows.map(({ name, roles, lag, sync_us: sync }) => h('tr', {}, h('th', { scope: 'row' }, name),
        [roles.leader ?? '–', roles.acceptor ?? '–', whole(lag), millis(sync && sync / 1000)].map((cell) => h('td', {}, term(cell))))))));
  update('findings', ...findings.map(({ state, words }) => h('li', { class: state }, words)),
    isOutside && h('li', {}, `${own} serves this page, and is no member of the cluster.`));
}

/**
 * The view once the member that serves the page tells nothing any more.
 * @param {View | null} last
 * @param {string} why
 * @returns {View}
 */
function unknown(last, why) {
  const members = (last?.members ?? []).map(({ name, roles }) => {
    const state = name === last?.own ? 'no answer' : 'not known';
    return { name, roles: Object.fromEntries(Object.keys(roles).map((role) => [role, state])), lag: null, sync_us: null };
  });
  return { cluster: 'the cluster', own: '', ...last, verdict: 'out of sight', findings: [{ state: 'down', words: why }], members, rates: null };
}

/** @param {View | null} last */
async function watch(last) {
  let view = last;
  try {
    /** @type {View | { error: string } | null} */
    const answer = await (await fetch('page.json', { signal: AbortSignal.timeout(PATIENCE) })).json();
    if (answer && 'error' in answer) drawView(unknown(last, answer.error));
    else if (answer) drawView(view = answer);
  } catch {
    drawView(unknown(last, 'The member that serves this page does not answer. Open the page of another member.'));
  }
  setTimeout(() => watch(view), EVERY);
}

watch(null);
