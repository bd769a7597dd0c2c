// Drawing the state after a step: acceptors by instances, leaders, clients, other actors, and each property's verdict.

const MARKS = {
  holds: ['✓', 'holds'], violated: ['✗', 'violated'], reached: ['●', 'has come about'], 'not-yet': ['○', 'not yet'],
  nothing: ['–', 'nothing to judge'],
};

// A value, marked if it was another one before.
function fresh(now, before, ...content) {
  const changed = before !== undefined && JSON.stringify(now) !== JSON.stringify(before);
  return h('span', { class: changed ? 'new' : null, title: changed ? 'changed in this step' : null }, content);
}

function cellsAt(cells, instance) {
  return cells?.filter((cell) => cell.instance === instance);
}

function vote(cell) {
  return [words(cell.decree), cell.ballot ? [' under ', words(cell.ballot)] : ''];
}

// An actor's picture in one line.
function inBrief(actor) {
  const cells = (all) => all.map((cell) => `${cell.decree} at ${cell.instance}`).join(', ') || 'nothing';
  if (actor.role === 'acceptor') return `has promised ${actor.promised === 'none' ? 'nothing' : actor.promised}, and voted for ${cells(actor.votes)}`;
  if (actor.role === 'leader') return `is ${actor.stance}${actor.ballot ? ` under ${actor.ballot}` : ''}, and takes to be chosen: ${cells(actor.chosen)}`;
  return `was told ${actor.told.join('; ') || 'nothing'}`;
}

// Acceptors by instances: what each has promised and voted for, and what a quorum has chosen.
function drawAcceptors(story, frame, before) {
  if (!isPaxos()) return null;
  const acceptors = frame.actors.map((actor, place) => ({ ...actor, place })).filter((it) => it.role === 'acceptor');
  const cells = story.frames.flatMap((it) => [...it.chosen, ...it.actors.flatMap((actor) => actor.votes ?? [])]);
  const used = cells.map((cell) => cell.instance);
  // A system begins with instance 0. Of what is only told, some instances are shown.
  const first = used.length && story.frames[0].event ? Math.min(...used) : 0;
  const instances = Array.from({ length: Math.max(first, ...used) - first + 1 }, (_, place) => first + place);
  const row = (it) => {
    const old = before?.actors[it.place];
    const cell = (instance) => {
      if (instance < it.trimmed) return h('span', { class: 'off' }, 'trimmed');
      const now = cellsAt(it.votes, instance);
      return fresh(now, cellsAt(old?.votes, instance), now.length ? now.map((cell) => h('div', {}, vote(cell))) : '–');
    };
    return h('tr', {},
      h('th', { scope: 'row' }, story.actors[it.place], it.up ? '' : h('span', { class: 'off' }, ' down')),
      h('td', {}, fresh(it.promised, old?.promised, words(it.promised))),
      instances.map((instance) => h('td', {}, cell(instance))));
  };
  const chosen = (instance) => {
    const all = cellsAt(frame.chosen, instance);
    const two = new Set(all.map((cell) => cell.decree)).size > 1;
    const line = (cell) => h('div', {}, vote(cell), ` by ${cell.voters}`);
    return h('td', { class: two ? 'violated' : null }, fresh(all, cellsAt(before?.chosen, instance), all.length ? all.map(line) : '–'));
  };
  return h('div', { class: 'scroll' }, h('table', {},
    h('thead', {}, h('tr', {}, h('th', { scope: 'col' }, 'Acceptor'), h('th', { scope: 'col' }, 'has promised'),
      instances.map((instance) => h('th', { scope: 'col' }, `vote at instance ${instance}`)))),
    h('tbody', {}, acceptors.map(row), h('tr', { class: 'chosen' },
      h('th', { scope: 'row' }, 'Chosen'), h('td', {}, ''), instances.map(chosen)))));
}

function drawLeaders(story, frame, before) {
  if (!frame.actors.some((actor) => actor.role === 'leader')) return null;
  const row = (actor, place) => {
    if (actor.role !== 'leader') return null;
    const old = before?.actors[place];
    const promises = actor.promises.length ? `, promised by ${actor.promises.join(' and ')}` : '';
    const stance = [actor.stance, actor.ballot ? [' under ', words(actor.ballot)] : '', promises];
    const knows = actor.chosen.map((cell) => `${cell.instance}: ${cell.decree}`).join('; ');
    const since = actor.trimmed ? `a snapshot of all below ${actor.trimmed}${knows ? '; ' : ''}` : '';
    const key = (it) => it && [it.stance, it.ballot, it.promises];
    return h('tr', {},
      h('th', { scope: 'row' }, story.actors[place]),
      h('td', {}, fresh(key(actor), key(old), stance)),
      h('td', {}, fresh([actor.chosen, actor.trimmed], old && [old.chosen, old.trimmed], words(since + knows || '–'))));
  };
  return h('div', { class: 'scroll' }, h('table', {},
    h('thead', {}, h('tr', {}, ['Leader', 'is', 'takes to be chosen'].map((it) => h('th', { scope: 'col' }, it)))),
    h('tbody', {}, frame.actors.map(row))));
}

function drawClients(story, frame, before) {
  const rows = frame.actors.map((actor, place) => actor.role === 'client' && h('tr', {},
    h('th', { scope: 'row' }, story.actors[place]),
    h('td', {}, fresh(actor.told, before?.actors[place].told, words(actor.told.join('; ') || 'nothing yet'))))).filter(Boolean);
  return rows.length ? h('div', { class: 'scroll' }, h('table', {},
    h('thead', {}, h('tr', {}, ['Client', 'was told'].map((it) => h('th', { scope: 'col' }, it)))),
    h('tbody', {}, rows))) : null;
}

// Actors that have no role in Paxos, with their states as text.
function drawActors(story, frame, before) {
  const one = (actor, place) => {
    const part = (name, field, text) => [h('dt', {}, name),
      h('dd', {}, fresh(actor[field], before?.actors[place][field], text ? h('code', {}, text) : '–'))];
    const has = (field) => story.frames.some((it) => it.actors[place][field]?.length);
    return h('section', { class: 'actor' },
      h('h3', {}, story.actors[place], actor.up ? '' : h('span', { class: 'off' }, ' down')),
      h('dl', {}, part('state', 'state', actor.state),
        has('storage') && part('saved', 'storage', actor.storage), has('timers') && part('timers', 'timers', actor.timers.join(', '))));
  };
  return frame.actors.map((actor, place) => actor.role === 'actor' && one(actor, place));
}

// The verdicts of these properties. `show` looks for a run that shows one of them; none if nobody can look.
function drawVerdicts(story, frame, proved, show) {
  const all = story.properties.map((property, place) => ({ property, verdict: frame.verdicts[place] }))
    .filter(({ property }) => property.proved === proved);
  const row = ({ property, verdict }) => {
    const [mark, name] = MARKS[verdict.is];
    const ask = show && verdict.is === 'not-yet' && h('button', {
      type: 'button', onclick: () => show(property.name), 'aria-label': `${asks(property)}: ${property.name}`,
    }, asks(property));
    return h('li', { class: verdict.is, 'data-property': property.name },
      h('span', { class: 'mark', role: 'img', 'aria-label': name }, mark),
      h('span', {}, property.name, verdict.words && verdict.is !== 'violated' ? h('span', { class: 'words' }, ': ', words(verdict.words)) : ''), ask);
  };
  const list = (of) => h('ul', { class: 'verdicts' }, of.map(row));
  const is = (kind) => all.filter(({ verdict }) => (verdict.is === 'nothing') === kind);
  return [list(is(false)), is(true).length
    ? h('details', {}, h('summary', {}, `${is(true).length} have nothing to judge here`), list(is(true))) : null];
}

// What the engine looks for by a property that is no matter of one state.
function asks(property) {
  return property.kind === 'sometimes' ? 'show me' : 'can it be lost?';
}
