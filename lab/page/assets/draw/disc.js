// One member of the pool as a disc.
import { circle, colours, drawText, fillPath, strokePath } from "moot/draw/paint.js";
import { ALIVE, DOWN, DRAW_ORDER, NONE, RUNNING, PAUSED, sum } from "moot/model/state.js";

export const NUMBERED_MIN = 9.5; // the smallest radius that has room for a number

// The ring shows how the others list a member. A mark shows that its process is paused or not running.
export function drawMember(c, { x, y, radius }, counts, process, number) {
  const palette = colours();
  const fills = radius < 16 ? palette.fill : palette.pattern;
  const others = sum(counts);
  circle(c, x, y, radius + Math.min(3, radius / 8));
  fillPath(c, palette.card);
  let angle = -Math.PI / 2;
  let main = others ? ALIVE : NONE;
  if (!others) fillShare(c, x, y, radius, 0, 2 * Math.PI, palette.down);
  for (const code of DRAW_ORDER) {
    if (!counts[code]) continue;
    const next = angle + (2 * Math.PI * counts[code]) / others;
    fillShare(c, x, y, radius, angle, next, fills[code]);
    if (counts[code] > counts[main]) main = code;
    angle = next;
  }
  circle(c, x, y, radius);
  strokePath(c, palette.line[main], 1);
  const isOut = process === DOWN || process === PAUSED;
  if (radius < NUMBERED_MIN) {
    if (isOut) drawProcess(c, x, y, radius * 0.7, process);
    return;
  }
  circle(c, x, y, radius * (radius < 16 ? 0.7 : 0.62));
  fillPath(c, isOut ? palette.down : palette.card);
  const size = Math.max(8, Math.round(radius * (number < 100 ? 0.64 : 0.52)));
  c.font = palette.font(size, radius < 16 ? 500 : 650);
  drawText(c, number, x, y + 0.5, process === RUNNING ? palette.text : palette.faint);
  if (isOut) drawProcess(c, x + radius * 0.8, y - radius * 0.8, Math.max(6, radius * 0.34), process);
}

// A cross for a process that is not running, and two bars for a paused one.
function drawProcess(c, x, y, radius, process) {
  const { text, card } = colours();
  const size = radius * 0.4;
  circle(c, x, y, radius);
  fillPath(c, text);
  strokePath(c, card, 1);
  c.beginPath();
  for (const side of [-1, 1]) {
    const [top, bottom] = process === DOWN ? [side, -side] : [0.7 * side, 0.7 * side];
    c.moveTo(x + top * size, y - size);
    c.lineTo(x + bottom * size, y + size);
  }
  strokePath(c, card, Math.max(1, radius / 4));
}

function fillShare(c, x, y, radius, from, to, colour) {
  c.beginPath();
  c.moveTo(x, y);
  c.arc(x, y, radius, from, to);
  fillPath(c, colour);
}
