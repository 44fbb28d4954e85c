// The timeline's lanes for the values that agents report.
import { colours, drawText, fitText } from "moot/draw/paint.js";
import { printable } from "moot/format.js";
import { lastBefore } from "moot/model/state.js";

const LANES_MAX = 4;
const LANE = 24; // pixels
const LABEL_MIN = 36;

// Draw the lanes below `top`, with a stripe for each agent, and return their bottom edge.
export function drawValues(c, timeline, model, end, top) {
  for (const [name, lane] of [...model.values.byName].slice(0, LANES_MAX)) {
    c.font = colours().font(11);
    timeline.drawLabel(c, fitText(c, printable(name), timeline.left - 14), top + LANE / 2);
    const rows = model.agents.map((agent) => lane.series[agent]).filter(Boolean);
    const stretches = rows.flatMap((changes, row) => stretchesOf(timeline, changes, end, row));
    const edge = (row) => Math.round(top + (LANE * row) / rows.length);
    for (const { left, right, value, row } of stretches) {
      const { sides, down } = colours();
      c.globalAlpha = value ? 0.45 : 1;
      c.fillStyle = value ? sides[lane.numbers.get(value) % sides.length] : down;
      c.fillRect(left, edge(row), Math.max(1, right - left), edge(row + 1) - edge(row));
    }
    c.globalAlpha = 1;
    drawLabels(c, model, stretches, top + LANE / 2);
    top += LANE + 4;
  }
  return top;
}

// The visible intervals in which one agent's value could be read, in pixels.
function stretchesOf(timeline, changes, end, row) {
  const stretches = [];
  const first = Math.max(0, lastBefore(changes, timeline.from));
  for (let index = first; index < changes.length && changes[index].at <= end; index += 1) {
    const { at, value } = changes[index];
    const until = Math.min(changes[index + 1]?.at ?? end, end);
    if (value !== undefined) stretches.push({ left: timeline.x(at), right: timeline.x(until), value, row });
  }
  return stretches;
}

// Name each value where it begins.
function drawLabels(c, model, stretches, y) {
  const { font, text } = colours();
  const namedUntil = new Map(); // by value
  let free = 0;
  c.font = font(11, 600);
  for (const { left, right, value } of stretches.toSorted((a, b) => a.left - b.left)) {
    const x = Math.max(left, free) + 6;
    if (!value) continue;
    const isNamed = left <= (namedUntil.get(value) ?? -1);
    if (!isNamed && right - x < LABEL_MIN) continue;
    namedUntil.set(value, Math.max(right, namedUntil.get(value) ?? 0));
    if (isNamed) continue;
    const label = fitText(c, model.values.memberAt(value) ?? printable(value), Math.min(200, right - x));
    drawText(c, label, x, y + 0.5, text, { align: "left" });
    free = x + c.measureText(label).width + 6;
  }
}
