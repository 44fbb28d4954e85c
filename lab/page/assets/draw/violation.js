// The violation on the timeline: a flag at its time, and a lane with the view that was wrong.
import { colours, drawTag, drawText, fitText } from "moot/draw/paint.js";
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
  const label = fitText(c, `${model.label(cell.observer)}'s view`, timeline.left - 14);
  drawText(c, label, timeline.left - 10, y + LANE / 2, bad, { align: "right" });
  drawStatuses(c, timeline, violation.changes, end, y);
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
  c.globalAlpha = MUTED;
  changes.forEach(({ at, code }, index) => {
    const left = timeline.x(Math.min(at, end));
    c.fillStyle = colours().pattern[code];
    c.fillRect(left, y, timeline.x(Math.min(changes[index + 1]?.at ?? end, end)) - left, LANE);
  });
  c.globalAlpha = 1;
}

function drawWrongPeriod(c, timeline, model, { at, since, until, cell, changes, stale }, end, y) {
  if (until < timeline.from || since > end) return;
  const { bad, card, text, pattern, font } = colours();
  const code = changes[lastBefore(changes, at)]?.code ?? NONE;
  const left = timeline.x(since);
  const width = Math.max(4, timeline.x(Math.min(until, end)) - left);
  c.fillStyle = pattern[code];
  c.fillRect(left, y, width, LANE);
  c.lineWidth = 2.5;
  c.strokeStyle = bad;
  c.strokeRect(left, y, width, LANE);
  c.font = font(12, 650);
  const words = `${model.label(cell.subject)}: ${stale ? `stale ${stale}` : statusText(code)}`;
  const needed = c.measureText(words).width + 12;
  const [inside, before, after] = [left + 4, left - needed - 4, left + width + 4];
  const isVisible = (x) => x > timeline.left && x + needed < timeline.width;
  const x = needed + 8 < width ? inside : [before, after].find(isVisible);
  if (x === undefined) return;
  c.fillStyle = card;
  c.fillRect(x, y + 4, needed, LANE - 8);
  drawText(c, words, x + 6, y + LANE / 2 + 0.5, text, { align: "left" });
}
