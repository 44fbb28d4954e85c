// One member of the pool as a disc.
import { circle, colours, drawText, fillPath, strokePath } from "moot/draw/paint.js";
import { ALIVE, DOWN, DRAW_ORDER, NONE, RUNNING, STOPPED, UNKNOWN, sum } from "moot/model/state.js";

// The ring shows how the others see a member; the centre shows the state of its process.
export function drawMember(c, { x, y, radius }, counts, process, number) {
  const palette = colours();
  const fills = radius < 16 ? palette.fill : palette.pattern;
  const others = sum(counts);
  circle(c, x, y, radius + 3);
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
  if (radius < 7) return;
  circle(c, x, y, radius * 0.62);
  fillPath(c, process === DOWN ? palette.dead : palette.card);
  if (process === RUNNING || process === UNKNOWN) {
    c.font = palette.font(Math.max(8, Math.round(radius * 0.62)), 650);
    drawText(c, number, x, y + 0.5, process === RUNNING ? palette.text : palette.faint);
  } else if (process === STOPPED) {
    c.fillStyle = palette.bad;
    const bar = Math.max(2, radius * 0.14);
    for (const side of [-1, 1]) c.fillRect(x + side * radius * 0.17 - bar / 2, y - radius * 0.26, bar, radius * 0.52);
  } else {
    drawCross(c, x, y, radius * 0.24, Math.max(2, radius * 0.11));
  }
}

function fillShare(c, x, y, radius, from, to, colour) {
  c.beginPath();
  c.moveTo(x, y);
  c.arc(x, y, radius, from, to);
  fillPath(c, colour);
}

export function drawCross(c, x, y, size, width) {
  c.lineCap = "round";
  c.beginPath();
  for (const side of [-1, 1]) {
    c.moveTo(x - size, y - side * size);
    c.lineTo(x + size, y + side * size);
  }
  strokePath(c, colours().bad, width);
  c.lineCap = "butt";
}
