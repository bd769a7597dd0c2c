// A film of a cluster, and what the page shows of one of its moments. The engine makes films of the living cluster, and
// a counterexample becomes one here.
/* global h, drawCommand, SHAPES */
/* exported filmOf, clusterAt, dotsAt, drawLogs, STEP */

/** @typedef {{ instance: number, decree: string }} Cell */
/** @typedef {{ role: string, up: boolean, stance?: string, chosen?: Cell[], votes?: Cell[] }} Picture */
/** @typedef {{ at: number, actors: Picture[], chosen: Cell[], elections: ([number, number] | null)[], violated: [string, string] | null, event?: string }} Moment */
/** @typedef {{ from: number, to: number, sent: number, arrives: number, lost: boolean, words: string }} Flight */
/** @typedef {{ actors: string[], properties: string[], moments: Moment[], flights: Flight[], run: string, ended: boolean }} Film */
/** @typedef {{ event: string, heard: number | null, sent: { number: number, from: number, to: number, words: string }[], actors: Picture[], chosen: Cell[], verdicts: { is: string, words?: string }[] }} Frame */
/** @typedef {{ actors: string[], properties: { name: string }[], frames: Frame[] }} Story */

/** The virtual microseconds that a step of a counterexample takes. */
const STEP = 30000;

/**
 * @param {Story} story
 * @param {string} run
 * @param {string} property The one whose violation ends the film.
 * @returns {Film}
 */
function filmOf({ actors, properties, frames }, run, property) {
  const messages = frames.flatMap((frame) => frame.sent);
  const words = frames[frames.length - 1].verdicts[properties.findIndex(({ name }) => name === property)]?.words ?? '';
  return {
    actors, run, ended: true,
    properties: properties.map(({ name }) => name),
    moments: frames.map((frame, step) => ({ ...frame, at: step * STEP, elections: [], violated: step === frames.length - 1 ? [property, words] : null })),
    flights: frames.flatMap((frame, step) => messages.filter(({ number }) => number === frame.heard).slice(0, 1)
      .map((message) => ({ ...message, sent: (step - 0.6) * STEP, arrives: step * STEP, lost: false }))),
  };
}

/**
 * The actors of each member, and then each client. The first leader and the first acceptor are the first member.
 * @param {Moment} moment
 */
function placesOf({ actors }) {
  const [leaders, acceptors, clients] = ['leader', 'acceptor', 'client'].map((role) => actors.flatMap((actor, place) => (actor.role === role ? place : [])));
  const members = Array.from({ length: Math.max(leaders.length, acceptors.length) }, (_, place) => [...leaders.slice(place, place + 1), ...acceptors.slice(place, place + 1)]);
  return { members, clients };
}

/**
 * @param {Film} film
 * @param {Moment} moment
 * @param {(member: number) => boolean} isPaused
 * @param {(one: number, other: number) => boolean} isCut
 * @returns {Cluster}
 */
function clusterAt(film, moment, isPaused, isCut) {
  const places = placesOf(moment);
  // The steps of a counterexample name the actors.
  const namesActors = moment.event != null;
  const members = places.members.map((actors, place) => {
    const { stance = 'acceptor' } = moment.actors[actors[0]];
    const down = actors.filter((actor) => !moment.actors[actor].up);
    const name = namesActors ? actors.map((actor) => film.actors[actor]).join(' ') : `n${place + 1}`;
    /** @type {[Stance, string]} */
    const [shown, note] = down.length === actors.length ? ['down', 'down']
      : down.length ? ['troubled', `${film.actors[down[0]]} is down`]
        : isPaused(place) ? ['paused', 'paused'] : [stance === 'primary' || stance === 'candidate' ? stance : 'follower', stance];
    return { name, stance: shown, note };
  });
  /** @type {Link[]} */
  const links = members.flatMap((_, one) => members.slice(0, one).map((_, other) => ({ ends: [other, one], kind: isCut(other, one) ? 'cut' : 'plain' })));
  return { members, links, clients: places.clients.map((actor) => (namesActors ? film.actors[actor] : 'client')) };
}

/**
 * The number and the colour of the command that a text names. Those of a counterexample have the colour of their client.
 * @param {string} text
 */
function commandIn(text) {
  const [, client, number] = text.match(/\bC(\d+)#(\d+)/) ?? [];
  const hue = Number(client) > 100 ? SHAPES[Number(client) % SHAPES.length][1] : [212, 150, 275, 40, 185][Number(number) % 5];
  return client == null ? null : { label: String(Number(number) + 1), hue };
}

/**
 * @param {Film} film
 * @param {Moment} moment
 * @param {number} time
 * @returns {Dot[]}
 */
function dotsAt(film, moment, time) {
  const { members, clients } = placesOf(moment);
  /** @param {number} actor */
  const placeOf = (actor) => [...members, ...clients.map((client) => [client])].findIndex((actors) => actors.includes(actor));
  return film.flights.flatMap(({ from, to, sent, arrives, lost, words }) => {
    const part = (time - sent) / (arrives - sent);
    if (part < 0 || part > (lost ? 0.45 : 1) || placeOf(from) === placeOf(to)) return [];
    const command = /^(Request|Reply|Accept|Accepted|Chosen) /.test(words) ? commandIn(words) : null;
    const kind = command ? 'carries' : /^(Prepare|Promise|Nack|Candidacy)/.test(words) || moment.event != null ? 'elects' : 'routine';
    return { from: placeOf(from), to: placeOf(to), part, kind, label: '', hue: 0, ...command };
  });
}

/**
 * What each member has saved, and what a majority has: the last places of the log.
 * @param {Cluster} cluster
 * @param {Moment} moment
 * @param {number} most The number of places that fit.
 */
function drawLogs(cluster, moment, most) {
  const rows = placesOf(moment).members.map((actors) => actors.flatMap((actor) => moment.actors[actor].votes ?? []));
  const end = Math.max(0, ...[...rows.flat(), ...moment.chosen].map(({ instance }) => instance + 1));
  const isCounterexample = moment.event != null;
  const instances = Array.from({ length: isCounterexample ? Math.max(end, 1) : most }, (_, place) => Math.max(0, end - most) + place);
  /** @type {(cells: Cell[], kind: string) => Element[]} */
  const drawCells = (cells, kind) => instances.map((instance) => {
    const decrees = [...new Set(cells.filter((cell) => cell.instance === instance).map(({ decree }) => decree))];
    return h('td', { class: decrees.length > 1 ? 'violated' : null }, decrees.length ? decrees.map((decree) => {
      const command = commandIn(decree);
      if (command && isCounterexample) return drawCommand(decree);
      return h('span', { class: `entry ${kind}`, style: `--hue: ${command?.hue ?? 0}`, title: decree }, command?.label ?? '–');
    }) : h('span', { class: 'entry' }));
  });
  return h('table', { class: 'logs' }, h('tbody', {},
    rows.map((cells, place) => h('tr', { class: cluster.members[place].stance },
      h('th', { scope: 'row' }, `${cluster.members[place].name} saved`), drawCells(cells, 'saved'))),
    h('tr', { class: 'decided' }, h('th', { scope: 'row' }, 'decided'), drawCells(moment.chosen, 'decided'))));
}
