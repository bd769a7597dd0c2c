// The player: it leads through a run step by step, or by itself.

// The time for which the player shows a step, in milliseconds. A note needs time to be read.
const pace = (step) => 1800 + 50 * noteOf(step).length;

// The timer that takes the next step; null if the player stands still.
let playing = null;

// Shows a step of the run. The browser's history gets no entry for it.
function showStep(step) {
  history.replaceState(null, '', link({ step }));
  leave();
  drawStory();
}

function pause() {
  clearTimeout(playing);
  playing = null;
}

// Goes to a step, if the run has it, and stays there.
function stepTo(step) {
  if (step < 0 || step > lastStep()) return;
  pause();
  showStep(step);
}

// Takes the next step now, and the others one by one. At the end of the run it begins again, or repeats its loop.
function play() {
  const step = selected() < lastStep() ? selected() + 1 : story.cycle ?? 0;
  playing = step < lastStep() || story.cycle ? setTimeout(play, pace(step)) : null;
  showStep(step);
}

function drawPlayer(step, acts) {
  const last = lastStep();
  // A button that cannot be used keeps the focus, which a disabled one would lose.
  const button = (id, text, can, onclick) => h('button', { type: 'button', id, 'aria-disabled': String(!can), onclick: () => can && onclick() }, text);
  const ending = step === 0 && last > 0 && !lesson() && violations(story, story.frames[last])[0];
  const note = ending ? `The run ends in a violation of '${ending.property.name}'.${acts < 0 ? '' : ` The fault acts in step ${acts}.`}` : noteOf(step);
  return h('section', { class: 'player', 'aria-label': 'The player' },
    h('div', { class: 'buttons' },
      button('first', 'Start', step > 0, () => stepTo(0)),
      button('back', '‹ Back', step > 0, () => stepTo(step - 1)),
      button('play', playing ? 'Pause' : 'Play', last > 0, () => (playing ? stepTo(step) : play())),
      button('forward', 'Step ›', step < last, () => stepTo(step + 1)),
      button('last', 'End', step < last, () => stepTo(last))),
    h('p', {}, h('strong', {}, last ? `Step ${step} of ${last}` : 'Step 0'), ': ', words(story.frames[step].event || 'the start')),
    (note || told()) && h('p', { class: 'note' }, words(note)));
}
