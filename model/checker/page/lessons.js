// The lessons and their exercises, whose texts are in lessons.json. A lesson asks a question, takes a guess, plays a run
// with notes, and then gives the answer. In its exercise, the student plays by hand until the lesson's property is
// reached or violated.

const { notation: NOTATION, lessons: LESSONS } = JSON.parse(document.getElementById('lessons').textContent);

// The lesson or the exercise that the address names, if any.
const lesson = () => !SAVED && LESSONS[place().lesson]?.run && LESSONS[place().lesson];
const exercise = () => !SAVED && LESSONS[place().exercise]?.exercise && LESSONS[place().exercise];

const toStart = (number, more) => linkAfresh({ system: LESSONS[number].system, fault: LESSONS[number].fault, ...more });
const toExercise = (number) => toStart(number, { exercise: number });
const toLesson = (number) => (LESSONS[number].run ? toStart(number, { lesson: number }) : toExercise(number));

const guess = () => lesson()?.guesses?.[place().guess];

// The run with notes that the player holds once the student has guessed: the lesson's own, or the one without the fault.
function told() {
  const { fault, run } = place();
  const it = guess() && (fault === lesson().fault ? lesson() : !fault && lesson().sound);
  return it && it.run === run ? it : null;
}

// What the player says of a step in a lesson or an exercise.
function noteOf(step) {
  if (told()) return [told().notes[step], step === 0 && 'Press Step or Play.'].filter(Boolean).join(' ');
  if (lesson() && !guess()) return 'Read the lesson, and make your guess. Then its run plays here.';
  if (!exercise()) return '';
  const frame = story.frames[step];
  const chosen = [...new Set(frame.chosen.map((cell) => cell.decree))].join(' and ') || 'nothing yet';
  const [other] = isSolved() ? [] : violations(story, frame);
  return `Chosen: ${chosen}.${other ? ` '${other.property.name}' is violated, but the exercise asks for more.` : ''}`;
}

const paragraphs = (texts) => texts.map((text) => h('p', {}, words(text)));

function drawNotation() {
  return h('dl', { class: 'notation' }, Object.entries(NOTATION).map(([term, meaning]) => [h('dt', {}, words(term)), h('dd', {}, words(meaning))]));
}

const drawFoldedNotation = () => h('details', { id: 'notation' }, h('summary', {}, 'Notation of the lessons'), drawNotation());

function drawQuestion(step) {
  const { question, guesses, right, fault, run, sound, answer } = lesson();
  const number = place().lesson;
  const watch = (choice) => link({ guess: choice, fault, run, step: 0 });
  const asked = h('p', {}, h('strong', {}, words(question)));
  if (!guess()) {
    const button = (text, choice) => h('button', { type: 'button', id: `guess-${choice}`, onclick: () => { location.hash = watch(choice); } }, text);
    return [asked, h('div', { class: 'guesses', role: 'group', 'aria-label': 'Your guess' }, 'Guess first:', guesses.map(button))];
  }
  const guessed = h('p', {}, `Your guess: ${guess()}.`);
  const onward = h('a', { id: 'onward', href: toLesson(number + 1) }, `Next: ${LESSONS[number + 1].title}`);
  const back = h('a', { href: watch(place().guess) }, 'Back to the run of the lesson');
  if (!told()) return [asked, guessed, h('p', {}, back)];
  if (told() === sound) {
    return h('div', { id: step === lastStep() ? 'answer' : null },
      h('p', {}, h('strong', {}, 'This run is without the fault.')), h('p', { class: 'onward' }, onward, back));
  }
  if (step < lastStep()) return [asked, guessed, h('p', {}, 'Step through the run. The answer is at its end.')];
  const isRight = place().guess === right;
  return [asked, !isRight && guessed, h('div', { id: 'answer' },
    h('p', {}, h('strong', {}, isRight ? '✓ Right. ' : '✗ Not quite. The right answer: ', words(guesses[right]), '.')), paragraphs(answer),
    h('p', { class: 'onward' },
      sound && h('a', { id: 'sound', href: link({ fault: '', run: sound.run, step: Object.keys(sound.notes)[0] }) }, 'See it without the fault'),
      onward,
      lesson().exercise && h('a', { href: toExercise(number) }, 'Exercise: do it yourself')))];
}

function drawLesson(step) {
  const number = place().lesson;
  return h('section', { class: 'lesson', id: `lesson-${number}`, tabindex: 0, 'aria-label': 'Lesson' },
    h('h2', {}, `${number}. ${lesson().title}`), paragraphs(lesson().text),
    number === 0 && !guess() ? drawNotation() : drawFoldedNotation(), drawQuestion(step));
}

// True if the run has done what the exercise asks.
function isSolved() {
  const property = story.properties.findIndex(({ name }) => name === exercise().property);
  return ['violated', 'reached'].includes(story.frames.at(-1).verdicts[property]?.is);
}

// Tells whether the exercise can still be solved from the state shown, but not how.
function tellHowFar() {
  search({ property: exercise().property }, 'No, not from here: undo some steps', (found) => notice(`Yes, in ${steps(found.steps)} at the least.`));
}

function drawExercise() {
  const number = place().exercise;
  const { title, run, text, answer, hints = [], exercise: task } = exercise();
  const hint = (text, place) => h('details', { id: `hint-${place}` }, h('summary', {}, `Hint ${place + 1}`), h('p', {}, text));
  const solved = () => h('div', { id: 'answer' }, h('p', {}, h('strong', {}, `Solved, in ${steps(lastStep())}.`)),
    !run && paragraphs(answer),
    h('details', { id: 'keep' }, h('summary', {}, 'Keep it as a test'),
      h('p', {}, `Put this into examples/lessons.rs as run ${number}: `, h('code', {}, place().run))),
    LESSONS[number + 1] ? h('a', { href: toLesson(number + 1) }, `Next: ${LESSONS[number + 1].title}`) : [h('p', {}, 'All exercises:'), drawExercises()]);
  return h('section', { class: 'lesson', id: `exercise-${number}`, tabindex: 0, 'aria-label': 'Exercise' },
    h('h2', {}, `Exercise ${number}. ${title}`), !run && paragraphs(text),
    story.fault && h('p', {}, `The fault: ${story.fault_is}.`),
    h('p', {}, h('strong', {}, task), " You are the network: choose each step under 'What happens next?'."),
    drawFoldedNotation(), hints.map(hint),
    isSolved() ? solved() : h('details', { id: 'exercises' }, h('summary', {}, 'All exercises'), drawExercises()),
    h('p', { class: 'onward' }, h('a', { id: 'free', href: linkAfresh({ system: story.system }) }, 'Free play, without a fault'),
      h('a', { href: '#page=faults' }, 'All faults')));
}

function drawExercises() {
  return h('ul', { class: 'exercises' }, LESSONS.map((it, number) =>
    it.exercise && h('li', {}, h('a', { href: toExercise(number) }, `${number}. ${it.title}`))));
}
