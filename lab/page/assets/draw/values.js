// The timeline's lanes for the values that agents report.
import { colours, drawText, fitText } from "moot/draw/paint.js";
import { printable } from "moot/format.js";
import { lastBefore } from "moot/model/state.js";
import { ID } from "moot/model/values.js";

const LANES_MAX = 4;
const LANE = 24; // pixels
const LABEL_MIN = 30;

// Draw the lanes below `top`, with a stripe for each agent, and return their bottom edge.
export function drawValues(c, timeline, model, end, top) {
  const lanes = [...model.values.byName].filter(([name]) => name !== ID);
  for (const [name, lane] of lanes.slice(0, LANES_MAX)) {
    c.font = colours().font(11);
    timeline.drawLabel(c, fitText(c, printable(name), timeline.left - 14), top + LANE / 2);
    const rows = model.agents.map((agent) => lane.series[agent]).filter(Boolean);
    const stretches = rows.flatMap((changes, row) => stretchesOf(timeline, changes, end, row));
    const edge = (row) => Math.round(top + (LANE * row) / rows.length);
    for (const { left, right, value, row } of stretches) {
      fillValue(c, lane, value, [left, edge(row), Math.max(1, right - left), edge(row + 1) - edge(row)]);
    }
    for (const stretch of stretchesOf(timeline, lane.common, end)) {
      if (stretch.value) drawName(c, lane, stretch, model.values.label(name, stretch.value), top + LANE / 2);
    }
    top += LANE + 4;
  }
  return top;
}

// The visible intervals in which a value could be read, in pixels.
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

function fillValue(c, lane, value, box) {
  const { sides, down } = colours();
  c.globalAlpha = value ? 0.45 : 1;
  c.fillStyle = value ? sides[lane.numbers.get(value) % sides.length] : down;
  c.fillRect(...box);
  c.globalAlpha = 1;
}

// Name the value that most agents have. The name lies on that value's colour, even if the stripes below it differ.
function drawName(c, lane, { left, right, value }, name, y) {
  if (right - left < LABEL_MIN) return;
  const { font, text, card } = colours();
  c.font = font(11, 600);
  const label = fitText(c, name, Math.min(200, right - left - 8));
  const box = [left + 1, y - 6, c.measureText(label).width + 6, 12];
  c.fillStyle = card;
  c.fillRect(...box);
  fillValue(c, lane, value, box);
  drawText(c, label, left + 4, y + 0.5, text, { align: "left" });
}
