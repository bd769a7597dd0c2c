// Drawing the run: one row for each step, and lifelines with the messages between them.

const HUES = [212, 28, 150, 285, 355, 60, 185, 320];

// A ballot: 2.L1 in a run, b2 in the proof. A long run has times, and payloads that may look like the latter.
const ballot = () => story?.frames[0].at == null ? /(\d+\.L\d+|\bb\d+\b)/ : /(\d+\.L\d+)/;

// Its round and its leader.
const parts = (ballot) => ballot.startsWith('b') ? [Number(ballot.slice(1)), 1] : ballot.split('.L').map(Number);

// The colour of a ballot: the same wherever it is named.
function hue(ballot) {
  const [round, leader] = parts(ballot);
  return HUES[((round - 1) * 3 + leader - 1) % HUES.length];
}

// False for a story of actors that have no role in Paxos.
const isPaxos = () => story.frames[0].actors.some((actor) => actor.role !== 'actor');

// A command, such as C101#0. The names of commands differ in one digit, so each client has a shape and a colour.
const COMMAND = /(\bC\d{1,4}#\d{1,9}\b)/;
const SHAPES = [['◆', 320], ['●', 285], ['▲', 170], ['■', 45]];

function drawCommand(name) {
  const [shape, hue] = SHAPES[parseInt(name.slice(1), 10) % SHAPES.length];
  return h('span', { class: 'command', 'data-shape': shape, style: `--hue: ${hue}` }, name);
}

const drawBallot = (name) => h('span', { class: 'ballot', style: `--hue: ${hue(name)}` }, name);

// Text in which each ballot and each command has its colour.
function words(text, ofPaxos = isPaxos()) {
  if (!ofPaxos) return text;
  const marked = (text, pattern, mark, rest) => text.split(pattern).map((part, place) => (place % 2 ? mark(part) : rest(part)));
  return marked(text, ballot(), drawBallot, (part) => marked(part, COMMAND, drawCommand, String));
}

// Equal messages to several actors, in one line.
function sentLines(story, frame) {
  const lines = new Map();
  for (const { from, to, words } of frame.sent) {
    const key = JSON.stringify([story.actors[from], words]);
    lines.set(key, [...(lines.get(key) ?? []), story.actors[to]]);
  }
  return [...lines].map(([key, to]) => {
    const [from, message] = JSON.parse(key);
    return `${from} sends ${to.join(' and ')}: ${message}`;
  });
}

// The violations that the page points out. A lesson is about one property, and so is an exercise once it is solved.
function violations(story, frame) {
  const all = story.properties.map((property, place) => ({ property, ...frame.verdicts[place] }))
    .filter((verdict) => verdict.is === 'violated');
  const taught = told() ? lesson() : exercise() && isSolved() && exercise();
  return taught ? all.filter(({ property }) => property.name === taught.property) : all;
}

// The ballots of a run, from the lowest up.
function ballots(story) {
  const all = new Set(JSON.stringify(story.frames).match(new RegExp(ballot(), 'g')));
  return [...all].sort((a, b) => parts(a)[0] - parts(b)[0] || parts(a)[1] - parts(b)[1]);
}

// The messages that were sent up to a step. Each has the step that has sent it, the steps that have heard it, and the
// step in which it has left the network, if it has. A copy takes the place of a message that was heard or lost. If that is
// still on its way, the two count as one.
function flights(story, until) {
  const [all, latest] = [[], new Map()];
  story.frames.slice(0, until + 1).forEach((frame, step) => {
    latest.get(frame.heard)?.heard.push(step);
    for (const number of frame.gone) if (latest.has(number)) latest.get(number).gone = step;
    for (const message of frame.sent) {
      const earlier = latest.get(message.number);
      if (earlier && isOnItsWay(earlier)) continue;
      if (earlier) earlier.gone ??= step;
      all.push({ ...message, step, heard: [], gone: null });
      latest.set(message.number, all.at(-1));
    }
  });
  // A run with a clock does not tell what the network loses. What never arrives counts as lost.
  if (story.frames[0].at != null) {
    const arrives = new Set(story.frames.map((frame) => frame.heard));
    for (const message of all) if (!arrives.has(message.number)) message.gone ??= message.step;
  }
  return all;
}

const isOnItsWay = (message) => message.gone == null && !message.heard.length;

// The run up to the step `until` as a list, in which the step that is selected is marked, and the one at which a fault acts.
function drawRun(story, until, selected, acts, select) {
  const rows = story.frames.slice(0, until + 1).map((frame, step) => {
    const broken = violations(story, frame);
    const before = step ? violations(story, story.frames[step - 1]).map((it) => it.property.name) : [];
    const news = broken.filter((it) => !before.includes(it.property.name));
    const kinds = [step === selected && 'here', step > selected && 'later', step >= story.cycle && 'cycle'];
    return h('li', { class: kinds.filter(Boolean).join(' ') || null },
      h('button', {
        type: 'button', class: 'what', 'aria-current': step === selected ? 'step' : null, id: `step-${step}`,
        onclick: () => select(step),
      }, step ? `${step}. ` : '', words(frame.event || 'The start'), frame.at == null ? null : h('small', {}, ` ${(frame.at - story.frames[0].at).toFixed(3)} s`)),
      step <= selected && [...frame.saved, ...sentLines(story, frame)].map((line) => h('span', { class: 'effect' }, words(line))),
      step === acts ? h('span', { class: 'broken' }, '⚑ here the fault acts') : null,
      step === story.cycle ? h('span', { class: 'broken' }, '↻ the loop begins') : null,
      story.cycle && step === story.frames.length - 1 ? h('span', { class: 'broken' }, `↻ and again from step ${story.cycle}, for ever`) : null,
      news.map((it) => h('span', { class: 'broken' }, `✗ violated: ${it.property.name}`)));
  });
  // A lane is narrow: above it, 'Paxos Server 0' is 'PS0'.
  const short = (name) => (/ \d+$/.test(name) ? name.replace(/([^\s\d])\S* +/gu, '$1') : name);
  const head = h('div', { class: 'steps-head', 'aria-hidden': 'true' }, story.actors.map((name) => h('span', { title: name }, short(name))));
  const list = h('ol', { class: 'steps' }, rows);
  const letters = Math.max(...story.actors.map((name) => short(name).length));
  return h('div', { class: 'run', style: `--lanes: ${story.actors.length}; --letters: ${letters}` }, head, list);
}

// The lifelines and the messages up to the selected step, on top of the rows as they were laid out.
function drawLanes(story, selected, run) {
  run.querySelector('svg')?.remove();
  const [heads, list] = [[...run.querySelector('.steps-head').children], run.querySelector('.steps')];
  const x = heads.map((head) => head.offsetLeft + head.offsetWidth / 2);
  const y = [...list.children].map((row) => row.offsetTop - list.offsetTop + 14);
  const frames = story.frames.slice(0, selected + 1);
  const height = y[selected] - 14 + list.children[selected].offsetHeight;
  const svg = h('svg', { width: x.at(-1) + 20, height, 'aria-hidden': 'true', style: `top: ${list.offsetTop}px` });
  const up = story.actors.map(() => true);
  const from = story.actors.map(() => 0);
  const life = (actor, end) => svg.append(h('line', {
    class: up[actor] ? 'life' : 'life down', x1: x[actor], x2: x[actor], y1: from[actor], y2: end,
  }));
  frames.forEach((frame, step) => {
    frame.actors.forEach((actor, number) => {
      if (actor.up !== up[number]) {
        life(number, y[step]);
        [up[number], from[number]] = [actor.up, y[step]];
      }
    });
  });
  story.actors.forEach((_, actor) => life(actor, height));
  const ink = (message) => {
    const found = isPaxos() && message.words.match(ballot());
    return found ? `hsl(${hue(found[0])} 65% 50%)` : 'var(--quiet)';
  };
  const line = (message, kind, toX, toY, rest = '') => svg.append(h('path', {
    class: `arrow ${kind}`, stroke: ink(message), d: `M ${x[message.from]} ${y[message.step]} L ${toX} ${toY}${rest}`,
  }));
  // A message that has arrived is an arrow. In the step in which it arrives, a dot travels along the arrow.
  const arrived = (message, step) => {
    const [fromX, fromY, toX, toY] = [x[message.from], y[message.step], x[message.to], y[step]];
    const angle = Math.atan2(toY - fromY, toX - fromX);
    const tip = (turn) => `${toX - 8 * Math.cos(angle + turn)} ${toY - 8 * Math.sin(angle + turn)}`;
    line(message, '', toX, toY, ` M ${tip(0.4)} L ${toX} ${toY} L ${tip(-0.4)}`);
    const style = `offset-path: path('M ${fromX} ${fromY} L ${toX} ${toY}')`;
    if (step === selected) svg.append(h('circle', { class: 'arriving', r: 4, fill: ink(message), style }));
  };
  // A message on its way is a dot that waits in front of its addressee's lifeline, behind the earlier ones.
  const waiting = story.actors.map(() => 0);
  for (const message of flights(story, selected)) {
    const side = Math.sign(x[message.to] - x[message.from]);
    for (const step of message.heard) arrived(message, step);
    if (isOnItsWay(message)) {
      const earlier = waiting[message.to]++;
      const [cx, cy] = [x[message.to] - side * (7 + 8 * (earlier % 3)), height - 7 - 8 * (Math.floor(earlier / 3) % 3)];
      line(message, message.step < selected ? 'flying old' : 'flying', cx, cy);
      svg.append(h('circle', { cx, cy, r: 3.5, fill: ink(message) }));
    } else if (!message.heard.length) {
      line(message, 'lost', x[message.from] + 14 * side, y[message.step] + 7);
    }
  }
  frames.forEach((frame, step) => {
    if (frame.actor == null) return;
    const [cx, cy] = [x[frame.actor], y[step]];
    svg.append(frame.down
      ? h('path', { class: 'crash', d: `M ${cx - 5} ${cy - 5} l 10 10 m 0 -10 l -10 10` })
      : h('circle', { class: 'dot', cx, cy, r: 3.5 }));
  });
  run.append(svg);
}
