// The messages in the network. At the end of a run that the engine can continue, they are the steps to choose from.

// A message with its sender and addressee, marked if the step shown has sent it.
const route = (message) => h('span', { class: message.step > 0 && message.step === selected() ? 'new' : null },
  `${story.actors[message.from]} → ${story.actors[message.to]}: `, words(message.words));

function drawNetwork(step) {
  const all = flights(story, step).filter((message) => message.gone == null);
  const [flying, heard] = [all.filter(isOnItsWay), all.filter((message) => !isOnItsWay(message))];
  if (!SAVED && step === lastStep()) return drawNext(flying, heard);
  const list = (messages) => h('ul', {}, messages.map((message) => h('li', {}, route(message))));
  return story.frames.some((frame) => frame.sent.length) && h('section', { class: 'flights', 'aria-label': 'Messages on their way' },
    h('h3', {}, 'Messages on their way'),
    flying.length ? list(flying) : h('p', {}, 'None.'),
    heard.length ? h('details', { id: 'heard' }, h('summary', {}, `${heard.length} delivered, which the network may repeat`), list(heard)) : null,
    !SAVED && h('button', { type: 'button', id: 'branch', onclick: () => cutAt(step) }, 'Go on by hand from here'));
}

// Drops the steps after this one.
const cutAt = (step) => go({ run: runUpTo(step), step: null });

function drawNext(flying, heard) {
  const take = (code) => go({ run: [runUpTo(lastStep()), code].filter(Boolean).join('.'), step: null });
  const button = (choice, ...text) => h('button', { type: 'button', id: `take-${choice.code}`, onclick: () => take(choice.code) }, text);
  const whole = story.next.filter((choice) => choice.crashes_after == null);
  const delivery = (message) => whole.find((choice) => choice.hears === message.number);
  const deliver = (message) => (delivery(message)
    ? button(delivery(message), route(message), !delivery(message).matters && h('span', { class: 'off' }, ' (changes nothing)'))
    : h('button', { type: 'button', disabled: true }, route(message), ` (${story.actors[message.to]} is down)`));
  const lose = (message) => h('button', {
    type: 'button', 'aria-label': `Lose ${message.words} to ${story.actors[message.to]}`, onclick: () => take(story.losses[message.number]),
  }, 'lose');
  const cutShort = (choice) => button(choice, words(choice.words), `, and crashes after action ${choice.crashes_after}`);
  const list = (rows) => h('ul', {}, rows.map((row) => h('li', {}, row)));
  const folded = (id, summary, rows) => rows.length > 0 && h('details', { id }, h('summary', {}, summary), list(rows));
  const own = whole.filter((choice) => choice.hears == null);
  const within = story.next.filter((choice) => choice.crashes_after != null && choice.matters);
  return h('section', { class: 'next', 'aria-label': 'What can happen next' },
    h('h2', {}, 'What happens next?', lastStep() > 0 && h('button', { type: 'button', id: 'undo', onclick: () => cutAt(lastStep() - 1) }, 'Undo a step')),
    h('h3', {}, flying.length ? 'Deliver a message that is on its way' : 'No message is on its way'),
    list(flying.map((message) => [deliver(message), lose(message)])),
    own.length > 0 && [h('h3', {}, 'Or something else happens'), list(own.map((choice) => button(choice, words(choice.words))))],
    folded('again', 'Deliver a message once more', heard.filter((message) => delivery(message)?.matters).map(deliver)),
    folded('within', 'Crash in the middle of a step (each save and each send is one action)', within.map(cutShort)));
}
