// The first page: a cluster of the real leaders and acceptors in virtual time. The page tells the engine what the visitor
// has done and when, and plays the film that it gets.
/* global h, byId, update, ask, show, notice, words, allFaults, catalogue, linkAfresh, CANVAS, STEP, middleOf, drawCluster, drawTraffic, filmOf, clusterAt, dotsAt, drawLogs */
/* exported drawLive */

/** @typedef {'send' | Record<string, number | number[]>} Act */

/** The time at which a visit begins, when the first primary is about to take a command. Times are virtual microseconds. */
const OPENING = 160000;
/** How far ahead the page asks. */
const SPAN = 400000;
/** The client sends these by itself, until the visitor does something. */
const FIRST_COMMANDS = [0.3, 0.42, 0.6, 0.8, 1.1].map((seconds) => seconds * 1e6);
/** The fault of "Break it" if none is switched on. */
const USUAL_FAULT = 'quorums-that-do-not-meet';
const USUAL_MORAL = 'Each primary asked one machine, not a majority. So the second never heard of the first command, and decided another in its place.';
/** After the visitor has done harm, the client waits this long and sends a command, to show what still works. */
const PROBE = 20000;

/** @param {string} fault */
const newVisit = (fault) => ({
  fault,
  /** @type {[number, Act][]} */
  acts: FIRST_COMMANDS.map((time) => [time, 'send']),
  time: OPENING,
  /** @type {Film | null} */
  film: null,
  /** The end of the film, and of the one that is asked for. */
  known: 0,
  asked: 0,
  /** The system of the counterexample that is played, if any. */
  system: '',
});

let visit = newVisit('');
/** How many times slower than a real cluster the film runs. */
let slowness = 40;
/** Counts the questions, so that only the answer to the last one is used. */
let questions = 0;
/** @type {AbortController | null} */
let breaking = null;

async function fetchFilm() {
  const [own, number, from] = [visit, ++questions, Math.floor(visit.time)];
  own.asked = from + SPAN;
  const film = await ask({ ask: 'live', fault: own.fault, acts: own.acts, from, until: own.asked });
  if (number === questions) [own.film, own.known] = [film, film.ended ? film.moments.at(-1).at : own.asked];
}

/** @param {unknown} error */
const complain = (error) => notice(error instanceof Error ? error.message : String(error));

const canSend = () => visit.acts.filter(([, act]) => act === 'send').length < catalogue.sends;

/** @param {Act} act */
function perform(act) {
  const now = Math.ceil(visit.time);
  // Time stands still until the engine has told what follows.
  visit.acts = [...visit.acts.filter(([time]) => time <= now), [now, act]];
  if (act !== 'send' && ['kill', 'pause', 'cut'].some((harm) => harm in act) && canSend()) visit.acts.push([now + PROBE, 'send']);
  visit.time = visit.known = now;
  fetchFilm().catch(complain);
}

/**
 * True if the last of these acts that concerns the subject is the first of them.
 * @param {string[]} acts
 * @param {number | number[]} subject
 */
function isAfter(acts, subject) {
  const done = visit.acts.flatMap(([, act]) => (act === 'send' ? [] : Object.entries(act)));
  return done.filter(([name, it]) => acts.includes(name) && String(it) === String(subject)).at(-1)?.[0] === acts[0];
}

/** @param {number} member */
const isKilled = (member) => isAfter(['kill', 'start'], member);
/** @param {number} member */
const isPaused = (member) => isAfter(['pause', 'resume', 'kill'], member);
/** @type {(one: number, other: number) => boolean} */
const isCut = (one, other) => isAfter(['cut', 'mend'], [Math.min(one, other), Math.max(one, other)]);

/**
 * What is going on, for somebody who knows no Paxos.
 * @param {Cluster} cluster
 */
function explanation({ members }) {
  const running = members.flatMap(({ stance }, place) => (stance === 'down' || stance === 'paused' ? [] : place));
  /** @param {number} one */
  const reach = (one) => running.filter((other) => other === one || !isCut(one, other)).length;
  const primaries = running.filter((place) => members[place].stance === 'primary');
  const primary = primaries.find((place) => reach(place) > 1);
  if (!running.some((place) => reach(place) > 1)) return 'No majority: one alone cannot know what the others have decided. So commands wait, and nothing is lost.';
  if (primary == null && primaries.length) return `${members[primaries[0]].name} reaches no majority, so it decides nothing. The others will elect a new primary.`;
  if (primary == null) return 'No primary. When a ring runs out, that machine asks a majority to elect it, and learns what they have saved.';
  if (reach(primary) === 2) return `Two of three are a majority, so ${members[primary].name} still decides commands.`;
  return `${members[primary].name} is the primary: it proposes commands, and sends grey heartbeats. Try killing it.`;
}

/**
 * Keeps the focus on a button whose text changes.
 * @param {string} id
 * @param {string} text
 * @param {string} label
 * @param {() => void} onclick
 * @param {Record<string, Attribute>} [more]
 */
const control = (id, text, label, onclick, more) => h('button', { type: 'button', id, 'aria-label': label, onclick, ...more }, text);

/**
 * The buttons that lie on the drawing: two beside each member, and one on each link.
 * @param {Cluster} cluster
 */
function drawHandles(cluster) {
  /** @type {(x: number, y: number, ...buttons: Element[]) => Element} */
  const at = (x, y, ...buttons) => h('div', { class: 'handle', style: `left: ${100 * x / CANVAS.width}%; top: ${100 * y / CANVAS.height}%` }, buttons);
  const members = cluster.members.map(({ name }, member) => {
    /** @type {(id: string, text: string, disabled?: boolean) => Element} */
    const button = (id, text, disabled) => control(`${id}-${name}`, text, `${text} ${name}`, () => perform({ [text.toLowerCase()]: member }), { disabled });
    const { x, y } = middleOf(cluster, member);
    return at(member ? x - 12 * Math.sign(x - CANVAS.width / 2) : x + 125, member ? y + 74 : y, button('kill', isKilled(member) ? 'Start' : 'Kill'),
      button('pause', isPaused(member) ? 'Resume' : 'Pause', isKilled(member)));
  });
  const links = cluster.links.map(({ ends, kind }) => {
    const [one, other] = ends.map((end) => middleOf(cluster, end));
    const [text, names] = [kind === 'cut' ? 'Mend' : 'Cut', ends.map((end) => cluster.members[end].name)];
    const button = control(`cut-${names.join('-')}`, text, `${text} the link between ${names.join(' and ')}`, () => perform({ [text.toLowerCase()]: ends }));
    const [x, y] = [(one.x + other.x) / 2, (one.y + other.y) / 2];
    return one.y - other.y < -1 ? at(x + 42 * Math.sign(other.x - one.x), y - 8, button) : at(x, y - 24, button);
  });
  return [...members, ...links];
}

/** @param {string} fault */
function restart(fault) {
  breaking?.abort();
  visit = newVisit(fault);
  slowness ||= 40;
  drawLive();
}

/** Plays a shortest run in which the fault does harm, as the engine finds it. */
async function breakIt() {
  breaking?.abort();
  const fault = allFaults().find(({ name }) => name === (visit.fault || USUAL_FAULT));
  if (!fault) return;
  const [{ signal }, place] = [breaking = new AbortController(), { system: fault.system, fault: fault.name }];
  notice('Looking for the shortest run that breaks it…');
  try {
    const { run } = await ask({ ask: 'search', ...place, aim: { property: fault.property } }, signal);
    const film = filmOf(await ask({ ask: 'story', ...place, run }), run, fault.property);
    if (signal.aborted || !document.getElementById('live')) return;
    questions++;
    visit = { ...newVisit(fault.name), acts: [], time: -STEP, film, known: film.moments[film.moments.length - 1].at, system: fault.system };
    slowness ||= 40;
    drawLive();
  } catch (error) {
    if (!signal.aborted) complain(error);
  }
}

/**
 * Stops a counterexample, and shows a step before or after this one.
 * @param {number} steps
 */
function step(steps) {
  visit.time = Math.max(0, Math.min(visit.known, (Math.floor(visit.time / STEP) + steps) * STEP));
  slowness = 0;
  /** @type {HTMLSelectElement} */ (byId('slowness')).value = '0';
}

async function openAsRun() {
  const { fault, acts, system, film } = visit;
  const time = Math.max(0, Math.floor(visit.time));
  const { run } = system && film ? film : await ask({ ask: 'live', fault, acts, from: time, until: time });
  location.hash = linkAfresh({ system: system || catalogue.living, fault, run, step: system ? Math.floor(time / STEP) : null });
}

/**
 * Draws what changes only with a step.
 * @param {Film} film
 * @param {Moment} moment
 * @param {Cluster} cluster
 * @param {boolean} isOver
 */
function drawMoment(film, moment, cluster, isOver) {
  const focus = document.activeElement?.id;
  byId('drawing').replaceChildren(drawCluster(cluster));
  if (update('handles', !visit.system && !isOver && drawHandles(cluster)) && focus) document.getElementById(focus)?.focus();
  byId('logs').replaceChildren(drawLogs(cluster, moment, 8));
  const { violated, event } = moment;
  const isUsual = visit.system && visit.fault === USUAL_FAULT;
  update('told', violated ? [h('strong', {}, `Violated: ${violated[0]}. `), isUsual ? USUAL_MORAL : words(violated[1], true)]
    : event != null ? words(event || 'The shortest run that breaks it:', true)
      : isOver ? 'This cluster has had its time. Start again.' : explanation(cluster));
  byId('told').className = violated ? 'finding bad' : 'finding';
  byId('judged').textContent = violated || visit.system ? '' : `✓ ${film.properties.length} properties hold.`;
  byId('send').hidden = Boolean(visit.system) || isOver || !canSend();
}

/**
 * Draws one frame of the animation, and asks for the next, for as long as this view is shown.
 * @param {Element} view
 * @param {number} before The browser's time at the last frame.
 * @param {string} drawn What drawMoment has drawn last.
 */
function animate(view, before, drawn) {
  if (!view.isConnected) return;
  const [now, { film }] = [performance.now(), visit];
  let shown = drawn;
  if (film) {
    if (slowness) visit.time = Math.min(visit.known, visit.time + Math.min(now - before, 250) * 1000 / slowness);
    if (!film.ended && visit.time > visit.asked - SPAN / 2) fetchFilm().catch(complain);
    const moment = film.moments.filter(({ at }) => at <= visit.time).at(-1) ?? film.moments[0];
    const [cluster, isOver] = [clusterAt(film, moment, isPaused, isCut), film.ended && visit.time >= visit.known];
    shown = JSON.stringify([moment.at, visit.acts.length, visit.asked, isOver, cluster]);
    if (shown !== drawn) drawMoment(film, moment, cluster, isOver);
    const isCalm = matchMedia('(prefers-reduced-motion: reduce)').matches;
    const dots = isOver ? [] : dotsAt(film, moment, visit.time).flatMap((dot) => (!isCalm ? dot : dot.kind === 'routine' ? [] : { ...dot, part: 0.4 }));
    const timers = moment.elections.map((timer, member) => {
      const left = timer && Math.max(0, (timer[1] - visit.time) / (timer[1] - timer[0]));
      return left == null || cluster.members[member].stance === 'primary' ? null : isCalm ? Math.ceil(3 * left) / 3 : left;
    });
    byId('drawing').querySelector('svg > :last-child')?.replaceChildren(...drawTraffic(cluster, dots, timers));
  }
  requestAnimationFrame(() => animate(view, now, shown));
}

/**
 * @param {string} label
 * @param {string} id
 * @param {[string, string][]} options Each value with its text.
 * @param {string} chosen
 * @param {(value: string) => void} choose
 */
function drawChoice(label, id, options, chosen, choose) {
  const onchange = () => choose(/** @type {HTMLSelectElement} */ (byId(id)).value);
  return h('label', {}, `${label} `, h('select', { id, onchange }, options.map(([value, text]) => h('option', { value, selected: value === chosen }, text))));
}

function drawLive() {
  const fault = allFaults().find(({ name }) => name === visit.fault);
  const view = h('div', { class: 'front', id: 'live' },
    h('h2', {}, 'Three machines, one log'),
    h('p', { class: 'lead' }, 'A command is decided once a majority has saved it. Any two majorities share a machine, so no decision is forgotten or contradicted.'),
    h('div', { class: 'scene' },
      h('div', { class: 'canvas' }, h('div', { id: 'drawing' }), h('div', { id: 'handles' })),
      h('div', {},
        fault && h('p', { id: 'fault-is' }, `A fault, added on purpose: ${fault.about}.`,
          visit.system && ' Each machine has a leader L, which proposes, and an acceptor A, which saves. Each C is a client.'),
        h('div', { id: 'told', class: 'finding', role: 'status' }),
        h('div', { id: 'logs' }),
        h('div', { class: 'controls' },
          h('button', { type: 'button', id: 'send', class: 'main', onclick: () => perform('send') }, 'Send a command'),
          visit.system && [control('back', 'Back', 'Back one step', () => step(-1)), control('forward', 'Next', 'Next step', () => step(1))],
          drawChoice('Time', 'slowness', [['0', 'stopped'], ['200', 'very slow'], ['40', 'slow'], ['10', 'faster']], String(slowness), (it) => { slowness = Number(it); }),
          h('button', { type: 'button', id: 'restart', onclick: () => restart(visit.system ? '' : visit.fault) }, 'Start again')),
        h('div', { class: 'controls' },
          drawChoice('Fault', 'switch', [['', 'none'], ...allFaults().map(({ name }) => /** @type {[string, string]} */ ([name, name]))], visit.fault, restart),
          h('button', { type: 'button', id: 'break', onclick: breakIt }, 'Break it')),
        h('p', { class: 'controls' }, h('span', {}, fault ? 'This is the real code, but for the fault. ' : 'This is the real code. ', h('span', { id: 'judged' })),
          h('button', { type: 'button', id: 'open', onclick: () => openAsRun().catch(complain) }, 'Open as a run')))));
  notice('');
  show('', view);
  if (!visit.film) fetchFilm().catch(complain);
  animate(view, performance.now(), '');
}
