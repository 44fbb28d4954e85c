// The violation on the timeline: a flag at its time, and a lane with the view that was wrong.
import { colours, drawTag, drawText, fitName } from "moot/draw/paint.js";
import { clock } from "moot/format.js";
import { NONE, lastBefore, statusText } from "moot/model/state.js";

export const MUTED = 0.3; // the opacity of the views that the violation is not about
const FLAG = 20; // pixels
const LANE = 24;

// Draw the flag and the lane below `top`, and return their bottom edge.
export function drawViolation(c, timeline, model, violation, end, top) {
  const { bad, card, font } = colours();
  const { at, cell } = violation;
  if (timeline.from <= at && at <= timeline.to) {
    drawTag(c, `✗ Violation at ${clock(at)}`, timeline.x(at), top + FLAG / 2, { colour: card, background: bad });
  }
  if (!cell) return top + FLAG + 2;
  const y = top + FLAG;
  c.font = font(12, 650);
  const label = fitName(c, model.label(cell.observer), timeline.left - 14, "'s view");
  drawText(c, label, timeline.left - 10, y + LANE / 2, bad, { align: "right" });
  c.globalAlpha = MUTED;
  drawStatuses(c, timeline, violation.changes, end, y);
  c.globalAlpha = 1;
  drawWrongPeriod(c, timeline, model, violation, end, y);
  return y + LANE + 6;
}

// A line from the flag through all rows.
export function drawViolationLine(c, timeline, { at }, top, bottom) {
  if (at < timeline.from || at > timeline.to) return;
  c.fillStyle = colours().bad;
  c.fillRect(timeline.x(at) - 1.5, top + FLAG - 2, 3, bottom - top - FLAG + 2);
}

function drawStatuses(c, timeline, changes, end, y) {
  changes.forEach(({ at, code }, index) => {
    const left = timeline.x(Math.min(at, end));
    c.fillStyle = colours().pattern[code];
    c.fillRect(left, y, timeline.x(Math.min(changes[index + 1]?.at ?? end, end)) - left, LANE);
  });
}

function drawWrongPeriod(c, timeline, model, { since, until, cell, changes, stale }, end, y) {
  if (until < timeline.from || since > end) return;
  const { bad, card, text, font } = colours();
  const shown = changesWithin(changes, Math.max(since, timeline.from), Math.min(until, end));
  const left = timeline.x(since);
  const width = Math.max(4, timeline.x(Math.min(until, end)) - left);
  drawStatuses(c, timeline, shown, Math.min(until, end), y);
  c.lineWidth = 2.5;
  c.strokeStyle = bad;
  c.strokeRect(left, y, width, LANE);
  c.font = font(12, 650);
  const words = `${model.label(cell.subject)}: ${stale ? `stale ${stale}` : describeChanges(shown)}`;
  const needed = c.measureText(words).width + 12;
  const [inside, before, after] = [left + 4, left - needed - 4, left + width + 4];
  const isVisible = (x) => x > timeline.left && x + needed < timeline.width;
  const x = needed + 8 < width ? inside : [before, after].find(isVisible);
  if (x === undefined) return;
  c.fillStyle = card;
  c.fillRect(x, y + 4, needed, LANE - 8);
  drawText(c, words, x + 6, y + LANE / 2 + 0.5, text, { align: "left" });
}

// The status at `from`, and each change of it before `to`. A wrong entry can be alive at first, and suspect later.
function changesWithin(changes, from, to) {
  const first = { at: from, code: changes[lastBefore(changes, from)]?.code ?? NONE };
  const within = [first, ...changes.filter(({ at }) => from < at && at < to)];
  return within.filter(({ code }, index) => code !== within[index - 1]?.code);
}

function describeChanges(changes) {
  const statuses = new Set(changes.map(({ code }) => statusText(code)));
  return [...statuses].join(statuses.size === changes.length ? ", then " : " or ");
}
