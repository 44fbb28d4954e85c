// Pointer and keyboard.
import { actionsFor } from "moot/input/actions.js";
import { followLink } from "moot/input/address.js";
import { listenToDrags } from "moot/input/drag.js";
import { pointOf, resetColours } from "moot/draw/paint.js";

const SYMBOLS = ["/", "?", "+", "-"]; // shortcuts that some keyboards have on the key of a digit
const DIGITS_TIME = 700; // milliseconds; typing 1 and then 2 within this time selects member 12

export function listen(page) {
  ignoreRepeats();
  // A button that has kept the focus after a click would take the next Space for itself.
  const blurButton = ({ detail: clicks, target }) => clicks && target.closest("button")?.blur();
  window.addEventListener("click", blurButton, { capture: true });
  listenToDrags(page);
  listenToPool(page);
  listenToMatrix(page);
  listenToTimeline(page);
  document.addEventListener("keydown", (event) => {
    const isModified = event.ctrlKey || event.metaKey || event.altKey;
    const isTyped = SYMBOLS.includes(event.key) && event.getModifierState("AltGraph");
    if ((isModified && !isTyped) || document.querySelector("dialog[open]")) return;
    if (event.target.matches("input, select")) {
      if (event.key === "Escape") event.target.blur();
    } else if (press(page, event) || selectByNumber(page, event)) event.preventDefault();
  });
  document.addEventListener("click", ({ target }) => target.matches("#verdicts a") && followLink(page, target));
  const resized = new ResizeObserver(() => page.relayout());
  for (const picture of document.querySelectorAll(".picture")) resized.observe(picture);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
    resetColours();
    page.relayout();
  });
}

// A double click presses a button once, and a held key acts once. After the first time, another button or another
// operation can be in the same place. Only typing, moving and changing the speed repeat.
function ignoreRepeats() {
  const ignore = (type, isRepeat) => {
    const listener = (event) => {
      if (!isRepeat(event)) return;
      event.preventDefault();
      event.stopPropagation();
    };
    window.addEventListener(type, listener, { capture: true });
  };
  const isShortcut = ({ key, target, ctrlKey, metaKey }) =>
    /^[^+-]$/.test(key) && !(ctrlKey || metaKey || target.matches("input"));
  ignore("click", ({ detail, target }) => detail > 1 && target.closest("button"));
  ignore("keydown", (event) => event.repeat && (event.key === "Enter" || isShortcut(event)));
}

let typed = null; // the member number typed so far, and the selections before and after it

function selectByNumber(page, { code, key, shiftKey, timeStamp }) {
  // with Shift, `key` is a symbol instead of the digit
  const digit = /^(?:Digit|Numpad)(\d)$/.exec(code)?.[1] ?? /^\d$/.exec(key)?.[0];
  if (digit === undefined || SYMBOLS.includes(key)) return false;
  const { agents } = page.model;
  const isNext = typed?.after === page.selected && typed.shiftKey === shiftKey && timeStamp - typed.at < DIGITS_TIME;
  let digits = digit;
  if (isNext && typed.digits + digit <= agents.length) {
    digits = typed.digits + digit;
    page.selected = typed.before; // the first digit did not mean a member
  }
  const before = page.selected;
  if (digits === "0") page.toEnd();
  else if (digits <= agents.length) page.select(agents[digits - 1], shiftKey);
  typed = { digits, shiftKey, at: timeStamp, before, after: page.selected };
  return true;
}

// Returns whether the key was handled.
function press(page, { key, target, shiftKey }) {
  const { player, model, selected } = page;
  const isTime = target.matches("#time canvas");
  if (isTime && moveInTime(page, key)) return true;
  if (key.startsWith("Arrow") && !target.matches(".sections, #log, #logs ol")) {
    const step = ["ArrowRight", "ArrowDown"].includes(key) ? 1 : -1;
    const index = model.agents.indexOf(selected.at(-1));
    const next = index < 0 && step < 0 ? -1 : index + step;
    page.select(model.agents.at(next % model.agents.length), shiftKey);
  } else if (key === "Escape") page.select(null);
  else if (key === "?") page.showKeys();
  else if (key === " " && (player.replay || !target.matches("button, summary"))) page.play();
  else if (key === "+" || key === "-") {
    player.changeSpeed(key === "+" ? 2 : 0.5);
    page.change();
  } else if (page.hasShortcuts && page.can("process")) return act(page, key);
  else return false;
  return true;
}

function act(page, key) {
  if (key === "/") page.edit("");
  else if (key === "u") page.operations.undoLast();
  else if (key === "a") page.run("add 1");
  else if (key === "c") page.run("clear");
  else {
    const actions = page.selected.length ? actionsFor(page.model, page.selected) : [];
    const action = actions.find((candidate) => candidate.key === key);
    if (!action?.enabled) return false;
    page.run(action.operation);
  }
  return true;
}

function moveInTime(page, key) {
  const { from, to } = page.player.range;
  const step = (to - from) / 60;
  const times = {
    ArrowLeft: page.now - step,
    ArrowRight: page.now + step,
    PageUp: page.now - 10 * step,
    PageDown: page.now + 10 * step,
    Home: 0,
    End: Infinity,
  };
  if (!(key in times)) return false;
  page.seek(times[key]);
  return true;
}

function listenToPool(page) {
  const canvas = page.pool.canvas;
  const agentAt = (event) => page.pool.agentAt(pointOf(event));
  canvas.addEventListener("pointermove", (event) => {
    const hovered = agentAt(event);
    canvas.classList.toggle("pointing", hovered !== null);
    page.point({ hovered });
  });
  canvas.addEventListener("pointerleave", () => page.point({}));
  canvas.addEventListener("click", (event) =>
    page.select(agentAt(event), event.shiftKey || event.ctrlKey || event.metaKey),
  );
}

function listenToMatrix(page) {
  const canvas = page.matrix.canvas;
  canvas.addEventListener("pointermove", (event) => page.point({ cell: page.matrix.cellAt(pointOf(event)) }));
  canvas.addEventListener("pointerleave", () => page.point({}));
  canvas.addEventListener("click", (event) => page.select(page.matrix.cellAt(pointOf(event))?.subject));
}

function listenToTimeline(page) {
  const { timeline } = page;
  const { canvas } = timeline;
  const seek = (event) => {
    if (event.buttons !== 1 || pointOf(event).x < timeline.left - 8) return;
    page.player.seek(timeline.timeAt(pointOf(event))); // `page.seek` would scroll the timeline away under the pointer
    page.change();
  };
  canvas.addEventListener("pointerdown", (event) => {
    const agent = timeline.agentAt(pointOf(event));
    if (agent !== undefined) page.select(agent, event.shiftKey);
    canvas.setPointerCapture(event.pointerId);
    seek(event);
  });
  canvas.addEventListener("pointermove", seek);
  const wheel = (event) => {
    if (document.documentElement.scrollHeight > innerHeight && !event.ctrlKey) return; // let the page scroll
    event.preventDefault();
    const { player } = page;
    const { from, to } = player.range;
    if (event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY))
      player.shift(((event.deltaX || event.deltaY) / 1000) * (to - from));
    else
      player.scale(
        1.0015 ** event.deltaY,
        player.live && player.isAtEnd ? player.end : timeline.timeAt(pointOf(event)),
      );
    page.change();
  };
  canvas.addEventListener("wheel", wheel, { passive: false });
}
