// The timeline's lanes for the values that agents report. If they differ, each agent has a row of its own.
import { colours, drawText, fitName, fitText } from "moot/draw/paint.js";
import { count, printable } from "moot/format.js";
import { lastBefore } from "moot/model/state.js";
import { ID } from "moot/model/values.js";

const LANES_MAX = 4;
const ROWS_MAX = 7; // in one lane
const ROW = 15; // pixels
const GAP = 6;
const LABEL_MIN = 24;

// The lanes to draw, those with differences first. Each has the value's `name`, and `rows` with `label` and `agents`.
export function valueLanes(model, selected) {
  const differs = ([, lane]) => Number(lane.deviations.size > 0);
  return [...model.values.byName]
    .filter(([name]) => name !== ID)
    .sort((a, b) => differs(b) - differs(a))
    .slice(0, LANES_MAX)
    .map(([name, lane]) => ({ name, rows: rowsOf(model, name, lane, selected) }));
}

// In a large cluster, the selected agents and those that have differed longest get rows, and the rest share one.
function rowsOf(model, name, { series, deviations }, selected) {
  const agents = model.agents.filter((agent) => series[agent]);
  const title = { label: printable(name), isTitle: true, agents: [] };
  if (!deviations.size) return [{ ...title, agents }];
  const ownRow = (agent) => ({ label: model.label(agent), agents: [agent] });
  if (agents.length <= ROWS_MAX) return [title, ...agents.map(ownRow)];
  const rank = (agent) => (selected.includes(agent) ? Number.MAX_VALUE : model.values.deviation(agent, name));
  const chosen = agents.toSorted((a, b) => rank(b) - rank(a)).slice(0, ROWS_MAX - 1);
  const others = agents.filter((agent) => !chosen.includes(agent));
  const shared = { label: count(others.length, "other"), agents: others };
  return [title, ...agents.filter((agent) => chosen.includes(agent)).map(ownRow), shared];
}

// Draw the lanes below `top`, and return their bottom edge.
export function drawValues(c, timeline, model, lanes, end, top) {
  const { text, faint, font } = colours();
  for (const { name, rows } of lanes) {
    for (const { label, isTitle, agents } of rows) {
      c.font = font(11, isTitle ? 650 : 400);
      const fitted = (isTitle ? fitText : fitName)(c, label, timeline.left - 14);
      drawText(c, fitted, timeline.left - 10, top + ROW / 2, isTitle ? text : faint, { align: "right" });
      drawRow(c, timeline, model.values, name, agents, end, top);
      top += ROW;
    }
    top += GAP;
  }
  return top;
}

// Agents that share a row have a stripe each. A value is written only where none of them has another.
function drawRow(c, timeline, values, name, agents, end, top) {
  const lane = values.byName.get(name);
  const edge = (stripe) => Math.round(top + ((ROW - 1) * stripe) / agents.length);
  const { sides, down, card, text, font } = colours();
  agents.forEach((agent, stripe) => {
    for (const { left, right, value } of stretchesOf(timeline, lane.series[agent], end)) {
      c.globalAlpha = value ? 0.45 : 1;
      c.fillStyle = value ? sides[lane.numbers.get(value) % sides.length] : down;
      c.fillRect(left, edge(stripe), Math.max(1, right - left), edge(stripe + 1) - edge(stripe));
    }
  });
  c.globalAlpha = 1;
  c.font = font(11);
  for (const { left, right, value } of stretchesOf(timeline, values.sharedBy(agents, name), end)) {
    if (right - left < LABEL_MIN) continue;
    c.fillStyle = card;
    c.fillRect(left, top, 1, ROW - 1); // there are few colours, so the previous value may have the same
    drawText(c, fitText(c, values.label(name, value), right - left - 8), left + 5, top + ROW / 2, text, {
      align: "left",
    });
  }
}

// The visible intervals in which a value could be read, in pixels.
function stretchesOf(timeline, changes, end) {
  const stretches = [];
  const first = Math.max(0, lastBefore(changes, timeline.from));
  for (let index = first; index < changes.length && changes[index].at <= end; index += 1) {
    const { at, value } = changes[index];
    const until = Math.min(changes[index + 1]?.at ?? end, end);
    if (value !== undefined) stretches.push({ left: timeline.x(at), right: timeline.x(until), value });
  }
  return stretches;
}
