// Faults in the picture of the pool. Each is drawn once: on its link, at its member, or as a caption.
import { colours, drawTag, fillPath, polyline, strokePath } from "moot/draw/paint.js";
import { printable, shortText } from "moot/format.js";
import { endsOf, isPartition } from "moot/model/faults.js";

const TAGGED_MAX = 3; // a fault that names more members is a caption
const CAPTION_HEIGHT = 20;

// The two ends of a fault such as `cut 1,2>3`, followed by all other members. Null if no fault has such ends.
export function linkedEnds(model, state) {
  for (const fault of state.faults.filter(({ operation }) => operation.links)) {
    const [source, to] = endsOf(model, fault);
    if (!source?.length || !to?.length || source.length + to.length === 2) continue;
    if (source.some((agent) => to.includes(agent))) continue;
    const rest = model.agents.filter((agent) => !source.includes(agent) && !to.includes(agent));
    return [source, to, rest].filter((agents) => agents.length);
  }
  return null;
}

// `areas` are the circles around several members, each with its `agents`.
export function drawFaults(c, model, state, spots, areas) {
  const places = new Map(); // faults in the same place share a tag
  const add = (key, place, text) => places.set(key, { ...place, texts: [...(places.get(key)?.texts ?? []), text] });
  const captions = [];
  for (const fault of state.faults.filter((fault) => !isPartition(fault))) {
    const { links } = fault.operation;
    const named = model.named(fault.display.names);
    const ends = links ? endsOf(model, fault) : [named, null];
    const [from, to] = ends.map((end) => shapeOf(end, spots, areas));
    if (from && to && from !== to) {
      drawLink(c, from, to, links.both_ways);
      const key = ends.map(String).sort().join("|");
      add(key, middleOf(from, to), effectOf(fault));
    } else if (ends.includes(null) && named.length && named.length <= TAGGED_MAX) {
      const direction = !links || links.both_ways ? "" : ends[0] ? " out" : " in";
      for (const agent of named.filter((agent) => spots.has(agent))) {
        const { x, y, radius } = spots.get(agent);
        add(agent, { x, y: y - radius - 5 }, effectOf(fault) + direction);
      }
    } else if (links && !named.length) captions.push(`${effectOf(fault)} on all links`);
    else captions.push(shortText(model, fault.display));
  }
  const { text, soft } = colours();
  const style = { colour: text, background: soft };
  for (const { x, y, texts } of places.values()) drawTag(c, texts.join(", "), x, y, style);
  for (const [index, caption] of captions.entries()) drawTag(c, caption, 0, (index + 0.5) * CAPTION_HEIGHT, style);
}

// The circle that stands for one end of a fault: a member, or an area with exactly these members.
function shapeOf(end, spots, areas) {
  if (!end) return undefined;
  if (end.length === 1) return spots.get(end[0]);
  const isEnd = ({ agents }) => agents.length === end.length && end.every((agent) => agents.includes(agent));
  return areas.length > 1 ? areas.find(isEnd) : undefined;
}

// A fault's text without its members, such as "loss 30% udp".
function effectOf({ display: { text, names = [] } }) {
  const isSelector = (word) => word.split(/[<>,]+/).every((name) => name === "all" || names.includes(name));
  const words = text.split(" ").filter((word) => !isSelector(word));
  return printable(words.join(" "));
}

// Beside the middle of the gap between two circles, and clear of the members of areas.
function middleOf(from, to) {
  const length = Math.hypot(to.x - from.x, to.y - from.y) || 1;
  const share = (length + from.radius - to.radius) / 2 / length;
  const [x, y] = [from.x + share * (to.x - from.x), from.y + share * (to.y - from.y)];
  const aside = 0.85 * Math.max(...[from, to].map(({ agents, radius }) => (agents ? radius : 0)));
  if (!aside) return { x, y: y - 15 };
  return from.x === to.x ? { x: x + aside, y } : { x, y: y - aside };
}

// A dotted line between two circles, with an arrowhead for each affected direction.
function drawLink(c, from, to, bothWays) {
  const { text } = colours();
  const start = from.radius + 3;
  const end = Math.hypot(to.x - from.x, to.y - from.y) - to.radius - 3;
  c.save();
  c.translate(from.x, from.y);
  c.rotate(Math.atan2(to.y - from.y, to.x - from.x));
  polyline(c, [start, 0], [end, 0]);
  strokePath(c, text, 2, [2, 3]);
  for (const [tip, back] of bothWays ? [[end, -8], [start, 8]] : [[end, -8]]) {
    polyline(c, [tip, 0], [tip + back, -4.5], [tip + back, 4.5]);
    fillPath(c, text);
  }
  c.restore();
}
