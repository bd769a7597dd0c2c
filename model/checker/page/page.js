// The page: what is shown follows from the address alone, so each view has a link.

const $ = (id) => document.getElementById(id);
// Stories that the page holds itself, each with the same steps without the fault, if there are such.
const SAVED = $('saved') && JSON.parse($('saved').textContent);
let catalogue = null;
// The run shown, the same steps without the fault, and the place that both belong to.
let story = null;
let right = null;
let fetched = null;

// The parts of an address that are numbers.
const NUMBERS = ['step', 'story', 'lesson', 'guess', 'exercise'];

function place() {
  const at = new URLSearchParams(location.hash.slice(1));
  const get = (name) => at.get(name) ?? '';
  const number = (name) => (/^\d+$/.test(get(name)) ? Number(get(name)) : null);
  // A link may name a lesson or an exercise alone.
  const named = !at.has('system') && LESSONS[number('lesson') ?? number('exercise')];
  return {
    system: named?.system ?? get('system'), fault: named?.fault ?? get('fault'), run: get('run'), find: get('find'), page: get('page'),
    proof: at.has('proof'),
    ...Object.fromEntries(NUMBERS.map((name) => [name, number(name)])),
  };
}

function link(changes) {
  const at = { ...place(), ...changes };
  const parts = ['system', 'fault', 'run', 'find'].filter((name) => at[name]).map((name) => `${name}=${encodeURIComponent(at[name])}`);
  parts.push(...NUMBERS.filter((name) => at[name] != null).map((name) => `${name}=${at[name]}`));
  if (at.proof) parts.push('proof=1');
  return `#${parts.join('&')}`;
}

// A link that keeps nothing of the run that is shown.
const linkAfresh = (to) => link({ fault: '', run: '', find: '', ...Object.fromEntries(NUMBERS.map((name) => [name, null])), ...to });

const steps = (count) => (count === 1 ? 'one step' : `${count} steps`);
const go = (changes) => { location.hash = link(changes); };
const notice = (...content) => $('notice').replaceChildren(...content.filter(Boolean));

// In a folder without a server the engine answers in workers: one for searches, which may take long and be stopped.
const { engine } = document.documentElement.dataset;
const workers = {};
let questionsToWorkers = 0;

// Asks the engine. `stop` is an AbortSignal, for what may take long.
async function ask(question, stop) {
  const answer = await (engine && !SAVED ? askWorker : askServer)(question, stop);
  if (answer.error) throw new Error(answer.error);
  return answer;
}

function askWorker(question, stop) {
  const kind = stop ? 'search' : 'story';
  const worker = workers[kind] ??= new Worker(engine, { type: 'module' });
  const id = ++questionsToWorkers;
  return new Promise((done, fail) => {
    worker.addEventListener('message', function hear({ data }) {
      if (data.id !== id) return;
      worker.removeEventListener('message', hear);
      done(data.answer ?? { error: data.error });
    });
    worker.onerror = () => fail(new Error(`The engine does not start. Serve ${engine} and synod.wasm beside this page, by HTTP.`));
    stop?.addEventListener('abort', () => {
      worker.terminate();
      delete workers[kind];
      fail(stop.reason);
    });
    worker.postMessage({ id, question });
  });
}

async function askServer(question, stop) {
  // The server ends a search once nobody waits for its answer.
  const response = await fetch('ask', { method: 'POST', body: JSON.stringify(question), signal: stop }).catch((error) => {
    throw stop?.aborted ? error : new Error('Nobody answers any more: start `synod explore` again, and reload this page.');
  });
  return response.json();
}

const at = ({ system, fault, run }) => ({ system, fault, run });

// The search that is under way. Whoever goes elsewhere stops it.
let searching = null;

// Ends what belongs to the state that was shown.
function leave() {
  searching?.abort('gone on');
  notice('');
}

// Puts a run that was found into the player, which stays at the step from which the search began.
async function offer(found, step) {
  history.replaceState(null, '', link({ run: found.run, step, find: '', proof: place().proof || found.proved }));
  await draw();
  notice(`'${found.property}': ${steps(found.steps)} further, and there is no shorter way${story.cycle ? ' into the loop' : ''}.${found.steps ? ' Press Play or Step.' : ''}`);
}

// Says that a search has found nothing, and what that covers.
function tellNothing(verdict, { states, searched, unsearched }) {
  const quoted = (names) => names.map((name) => `'${name}'`).join(', ');
  notice(
    `${verdict}${unsearched.length ? ' in the properties that were searched' : ''}.`,
    ` All ${Number(states).toLocaleString('en')} states that can come after this one, within the bounds of this system, were looked at.`,
    unsearched.length > 0 && ` Not searched, because there are too many steps to judge one by one: ${quoted(unsearched)}.`,
    searched.length > 0 && h('details', {}, h('summary', {}, `${searched.length} properties were searched`), quoted(searched)));
}

// Looks for a run from the state shown. `nothing` is the verdict if there is none.
async function search(aim, nothing, use = offer) {
  const step = selected();
  if (playing) stepTo(step);
  const from = { ...place(), run: runUpTo(step) };
  const start = performance.now();
  const before = searching;
  const stopping = searching = new AbortController();
  before?.abort('gone on');
  const time = h('span', {});
  const busy = setInterval(() => {
    time.textContent = `Looking at every state that can come after this one, for ${Math.round((performance.now() - start) / 1000)} s `;
    if (!time.isConnected) $('notice').replaceChildren(time, h('button', { type: 'button', onclick: () => stopping.abort() }, 'Stop'));
  }, 1000);
  for (const button of document.querySelectorAll('.ask button')) button.disabled = true;
  try {
    const found = await ask({ ask: 'search', ...at(from), aim }, stopping.signal);
    if (found.needs_lost) return notice(`'${found.property}' can be violated, by a run that needs a message which is lost here. Undo the loss to see it.`);
    if (found.run == null) return tellNothing(nothing, found);
    await use(found, step);
  } catch (error) {
    if (stopping.signal.reason === 'gone on') return;
    history.replaceState(null, '', link({ find: '' }));
    notice(stopping.signal.aborted ? 'Stopped.' : error.message);
  } finally {
    clearInterval(busy);
    if (searching === stopping) {
      searching = null;
      for (const button of document.querySelectorAll('.ask button')) button.disabled = false;
    }
  }
}

const lastStep = () => story.frames.length - 1;

// A link without a step names the state that its run leads to. A saved story opens at its start.
const selected = () => Math.min(place().step ?? (SAVED ? 0 : Infinity), lastStep());

// The codes of the run up to a step. Those of crashes in the middle of a start come before all steps.
function runUpTo(step) {
  const all = place().run.split('.').filter(Boolean);
  const possible = all.slice(0, all.length - story.left);
  return possible.slice(0, possible.length - (story.frames.length - 1 - step)).join('.');
}

function drawFinding(frame) {
  const all = violations(story, frame);
  if (!all.length) return null;
  const own = all.filter((it) => !it.property.proved);
  const broken = own.length ? own : all;
  return h('div', { class: 'finding bad', role: 'alert' }, broken.map((it) => h('div', {},
    h('strong', {}, `Violated: ${it.property.name}`), h('p', {}, words(it.words)), it.property.kind === 'probe' && h('p', {}, h('small', {}, PROBE_IS)))));
}

const PROBE_IS = 'Progress needs more steps than the bounds of a system allow. So the engine goes on from this state with copies of the actors, '
  + 'without the bounds. Those steps are not part of this run.';

// The actions of the specification that a step performs, with the guards that the code upholds.
function drawActions(frame) {
  const actions = frame.explained.map((name) => catalogue?.actions.find((action) => action.name === name)).filter(Boolean);
  return actions.map((action) => h('details', {}, h('summary', {}, `This step is '${action.name}': ${action.about}`),
    h('ul', {}, action.guards.map((guard) => h('li', {}, `${guard.name}: ${guard.about}`,
      guard.upheld.map(([file, line]) => h('div', {}, h('code', {}, `${file}: ${line}`))))))));
}

// The questions for the engine. They wait for the guess in a lesson, and do not solve an exercise.
function drawAsk(frame) {
  const button = (text, onclick, main) => h('button', { type: 'button', class: main ? 'main' : null, onclick }, text);
  if (exercise()) return !isSolved() && h('div', { class: 'ask' }, button('Can it still be done from here?', tellHowFar));
  return mayAsk() && h('div', { class: 'ask' },
    button('What can still go wrong?', () => search('wrong', 'Nothing can go wrong from here'), !lesson() && !violations(story, frame).length),
    button('What can still go right?', () => search('right', 'From here on it cannot go right any more')));
}

const mayAsk = () => !SAVED && story.system !== catalogue.living && !exercise() && (!lesson() || Boolean(guess()));

function drawProperties(frame) {
  const all = [
    drawActions(frame),
    h('h3', {}, 'Properties in this state'),
    drawVerdicts(story, frame, false, mayAsk() && ((name) => search({ property: name }, `'${name}': there is no such run`))),
    story.properties.some((property) => property.proved) && [h('h3', {}, 'What the proofs say of it'), drawVerdicts(story, frame, true, null)]];
  return lesson() || exercise() ? h('details', { id: 'properties' }, h('summary', {}, 'Properties'), all) : all;
}

function drawState(step, acts) {
  const [frame, before] = [story.frames[step], story.frames[step - 1]];
  return h('section', { class: 'state', id: 'state', tabindex: 0, 'aria-label': 'The state' },
    h('h2', {}, step ? `After step ${step}` : words(frame.event || 'At the start')),
    drawFinding(frame),
    drawAcceptors(story, frame, before), drawLeaders(story, frame, before), drawClients(story, frame, before),
    drawActors(story, frame, before),
    step === acts && drawRules(acts),
    drawNetwork(step), drawAsk(frame), drawProperties(frame));
}

// The stories of a page that holds several.
function drawContents() {
  if (!SAVED || SAVED.length < 2) return null;
  return h('nav', { 'aria-label': 'What is shown' }, h('ul', { class: 'contents' }, SAVED.map(([other], place) =>
    h('li', {}, h('a', { href: link({ story: place, step: null }), 'aria-current': other === story ? 'page' : null }, other.system)))));
}

// What a step saves and sends, and what its actor holds afterwards.
const effects = (frame) => (frame ? [...frame.saved, ...sentLines(story, frame)] : ['this is not possible']);
const outcome = (frame) => (frame?.actor == null ? [] : [`${story.actors[frame.actor]} ${inBrief(frame.actors[frame.actor])}`]);
const differ = (told, step) => String(told(story.frames[step])) !== String(told(right.frames[step]));

// The step at which the run and the same steps without the fault part; -1 if they do not.
const whereItActs = () => (right ? story.frames.findIndex((_, step) => differ(effects, step) || differ(outcome, step)) : -1);

function drawRules(step) {
  const does = (of) => {
    const lines = (differ(effects, step) ? effects : outcome)(of.frames[step]);
    return lines.length ? lines.map((line) => h('div', {}, words(line))) : 'nothing is saved or sent';
  };
  return h('div', { class: 'finding' },
    h('strong', {}, '⚑ Here the fault acts'),
    h('dl', {},
      h('dt', {}, 'With the fault'), h('dd', {}, does(story)),
      h('dt', {}, 'Without the fault'), h('dd', {}, does(right))));
}

// Replaces the view. An element with an id keeps its focus and how far it is scrolled, and stays open if it was.
function show(kind, ...children) {
  const before = [...$('view').querySelectorAll('[id]')].map((it) => [it.id, it.scrollTop, it.open, it === document.activeElement]);
  $('view').className = kind;
  $('view').replaceChildren(...children.flat().filter(Boolean));
  for (const [id, , open] of before) if (open && $(id)) $(id).open = true;
  for (const [id, top, , hadFocus] of before) {
    $(id)?.scrollTo(0, top);
    if (hadFocus) ($(id) ?? $('forward'))?.focus({ preventScroll: true });
  }
}

function drawAbout() {
  const order = isPaxos() ? ballots(story) : [];
  return h('div', { class: 'about' }, h('strong', {}, story.system), story.about && `: ${story.about}.`,
    story.fault ? [' With the fault ', h('strong', {}, story.fault), story.fault_is ? `: ${story.fault_is}.` : '.'] : '',
    h('small', {}, story.legend && `${story.legend}. `, order.length ? ['Ballots, the highest last: ', words(order.join(' < ')), '.'] : ''),
    !SAVED && drawFoldedNotation());
}

// On a narrow screen the diagram shows only the steps around the selected one, until all steps are asked for.
let showsAllSteps = false;

function drawDiagram(run) {
  const toggle = () => { showsAllSteps = !showsAllSteps; drawStory(); };
  return h('section', { class: showsAllSteps ? 'diagram all' : 'diagram', 'aria-label': 'The run' }, h('div', { class: 'window' }, run),
    h('button', { type: 'button', id: 'all-steps', onclick: toggle }, showsAllSteps ? 'Fewer steps' : 'All steps'));
}

// The lesson's run that was drawn last.
let toldBefore = null;

function drawStory() {
  const [shown, step, acts] = [story, selected(), whereItActs()];
  const run = drawRun(story, told() ? step : lastStep(), step, acts, stepTo);
  const left = story.left ? h('p', { class: 'finding' }, `The link has ${story.left} more steps, which are not possible here.`) : null;
  const taught = lesson() ? drawLesson(step) : exercise() && drawExercise();
  const before = { view: document.querySelector('.lesson')?.id, told: toldBefore, answer: $('answer') };
  show('whole', taught, h('div', { class: 'stage' }, drawContents(), !taught && drawAbout(), left, drawPlayer(step, acts),
    h('div', { class: 'columns' }, drawDiagram(run), drawState(step, acts))));
  // What is to be read next comes into sight.
  toldBefore = told();
  if (before.view !== taught?.id) scrollTo(0, 0);
  else if (told() && told() !== before.told) document.querySelector('.stage').scrollIntoView();
  else if (!before.answer) $('answer')?.scrollIntoView({ block: 'nearest' });
  new ResizeObserver(() => run.isConnected && drawLanes(shown, step, run)).observe(run);
  const [here, around] = [run.querySelector('.here'), run.parentElement];
  around.scrollTop = run.offsetTop + here.offsetTop - (around.clientHeight - here.offsetHeight) / 2;
}

const allFaults = () => catalogue.origins.flatMap(([, faults]) => faults);

const card = (to, name, about, more) => h('li', {}, h('a', { href: linkAfresh(to) }, name), h('p', {}, about), h('small', {}, more));

// The pages that list what there is to open.
const LISTS = {
  lessons: () => [h('h2', {}, 'Lessons in Paxos'),
    h('ol', { class: 'cards' }, LESSONS.map((it, number) => h('li', {}, h('a', { href: toLesson(number) }, `${number}. ${it.title}`)))),
    h('details', {}, h('summary', {}, 'Exercises: play the runs by hand'), drawExercises())],
  faults: () => [h('h2', {}, 'Faults, and how they show'),
    h('p', { class: 'about' }, 'Each fault changes one rule of the protocol. The engine finds the shortest run in which that does harm.'),
    ...catalogue.origins.flatMap(([from, faults]) => [h('h3', {}, from),
      h('ul', { class: 'cards' }, faults.map((fault) => card({ system: fault.system, fault: fault.name, find: fault.property }, fault.name, `${fault.about}.`, `violates '${fault.property}' in ${fault.system}`)))])],
  systems: () => [h('h2', {}, 'Systems'),
    h('p', { class: 'about' }, 'Small clusters of the real leaders and acceptors. Deliver their messages in any order, lose them, crash whom you like; each property is judged in the state that you see, and the engine tells what can still go wrong from there.'),
    h('ul', { class: 'cards' }, catalogue.systems.map((system) => card({ system: system.name }, system.name, `${system.about}.`, `${Number(system.states).toLocaleString('en')} states: ${system.bounds}`)))],
};

function drawPage(name) {
  const isList = Object.hasOwn(LISTS, name);
  document.title = isList ? `${name} – synod` : 'synod explorer';
  if (isList) show('', LISTS[name]());
  else drawLive();
  $('view').scrollTo(0, 0);
}

// Fetches the run that the address names, if it is not the one shown. False if the address has changed meanwhile.
async function fetchStory(now) {
  const key = JSON.stringify([at(now), now.proof]);
  if (key === fetched) return true;
  const asked = [ask({ ask: 'story', ...at(now), refinement: now.proof })];
  if (now.fault && now.run) asked.push(ask({ ask: 'story', system: now.system, run: now.run }));
  const answers = await Promise.all(asked);
  const later = place();
  if (JSON.stringify([at(later), later.proof]) !== key) return false;
  [story, right = null] = answers;
  fetched = key;
  return true;
}

// Turns the losses of a link of 0.1.4, which names them by their numbers, into steps. False if it has none.
function addReleasedLosses() {
  const numbers = new URLSearchParams(location.hash.slice(1)).get('lost');
  if (!numbers) return false;
  const codes = numbers.split('.').map((number) => story.losses?.[number]);
  history.replaceState(null, '', link({ run: [place().run, ...codes].filter(Boolean).join('.') }));
  return true;
}

async function draw() {
  const now = place();
  $('tools').hidden = !now.system && !SAVED;
  $('place').hidden = !now.system || Boolean(SAVED);
  for (const page of $('pages').children) page.ariaCurrent = page.hash === location.hash ? 'page' : null;
  $('system').value = now.system;
  $('fault').value = now.fault;
  $('proof').checked = now.proof;
  $('proof').parentElement.style.display = lesson() || exercise() ? 'none' : '';
  try {
    if (SAVED) [story, right] = SAVED[now.story] ?? SAVED[0];
    else if (!now.system) return drawPage(now.page);
    else if (!await fetchStory(now)) return;
    if (!SAVED && addReleasedLosses()) return await draw();
    document.title = `${story.system}${story.fault ? `, ${story.fault}` : ''} – synod`;
    drawStory();
    if (now.find) await search({ property: now.find }, `'${now.find}' holds here`);
  } catch (error) {
    notice(error.message);
  }
}

// The page as one file that shows this run without a server.
async function savedPage() {
  const page = (await (await fetch(location.pathname)).text()).replace(' data-engine="engine.js"', '');
  if (SAVED) return page;
  const data = JSON.stringify([[story, right]]).replaceAll('<', '\\u003c');
  return page.replace('<script>', () => `<script type="application/json" id="saved">${data}<\/script>\n<script>`);
}

// The run as a test, which fails for as long as the fault is there.
function savedTest() {
  const { system, fault } = place();
  const run = runUpTo(lastStep());
  const found = fault && violations(story, story.frames.at(-1))[0];
  const fails = found ? `\n/// With Some("${fault}") the test fails: '${found.property.name}' is violated.` : '';
  return `//! A run of the system '${system}', step by step: ${fault ? story.fault_is : story.about}.

/// The fault that is put into the rules; none for the rules as they are.${fails}
const FAULT: Option<&str> = None;

/// The steps.
const RUN: &str = "${run}";

#[test]
fn ${savedName().replaceAll('-', '_')}() {
    synod::check::replay_run("${system}", FAULT, RUN).unwrap();
}
`;
}

const savedName = () => [story.system, story.fault].filter(Boolean).join('-');

function download(name, text, type) {
  const url = URL.createObjectURL(new Blob([text], { type }));
  h('a', { href: url, download: name }).click();
  URL.revokeObjectURL(url);
}

async function copyLink() {
  try {
    await navigator.clipboard.writeText(location.href);
    notice('The link is copied.');
  } catch {
    // Without HTTPS, only a page on localhost has that clipboard. The older way copies what is selected.
    const field = h('input', { readonly: true, value: location.href, 'aria-label': 'The link' });
    notice('Copy the link: ', field);
    field.select();
    if (document.execCommand('copy')) {
      notice('The link is copied.');
      $('copy').focus();
    }
  }
}

async function begin() {
  if (!SAVED) {
    catalogue = await ask({ ask: 'catalogue' });
    const options = (all, none) => [h('option', { value: '' }, none), ...all.map(({ name }) => h('option', { value: name }, name))];
    $('system').append(...options([...catalogue.systems, { name: catalogue.living }], 'none'));
    $('fault').append(...options(allFaults(), 'none'));
  }
  for (const id of ['pages', 'copy', 'test']) $(id).hidden = Boolean(SAVED);
  $('save').hidden = location.protocol === 'file:';
  $('system').onchange = (event) => { location.hash = linkAfresh({ system: event.target.value, fault: place().fault }); };
  $('fault').onchange = (event) => {
    const fault = allFaults().find(({ name }) => name === event.target.value);
    location.hash = linkAfresh({ fault: event.target.value, system: fault?.system ?? place().system, find: fault?.property });
  };
  // The address holds the place, so this link must not change it.
  document.querySelector('.skip').onclick = (event) => { event.preventDefault(); $('view').focus(); };
  $('proof').onchange = (event) => go({ proof: event.target.checked });
  $('copy').onclick = copyLink;
  $('save').onclick = async () => download(`${savedName()}.html`, await savedPage(), 'text/html');
  $('test').onclick = () => download(`${savedName().replaceAll('-', '_')}.rs`, savedTest(), 'text/plain');
  addEventListener('hashchange', () => { pause(); leave(); draw(); });
  addEventListener('keydown', (event) => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    const typing = event.target.closest?.('select, input');
    if (by && $('play') && !typing && !event.altKey && !event.ctrlKey && !event.metaKey) stepTo(selected() + by);
  });
  await draw();
}

begin().catch((error) => notice(error.message));
