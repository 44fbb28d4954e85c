// Draws an arrow for each message that changed a view, and a ring where news has just arrived.
import { circle, colours, fillPath, polyline, strokePath } from "moot/draw/paint.js";

const RING_SECONDS = 0.9;
const FRESH_SHARE = 0.2; // the part of a replay for which an arrow stands out
const KEPT_PER_MEMBER = 3; // if a replay has more changes than this, older arrows disappear
const BEND = 0.1; // relative to an arrow's length; it keeps a request and its response apart
const PULL = 0.28; // relative to an arrow's length, too

// The messages that have arrived by `now` in a period, as their last change. Messages on the same path are one.
// `freshness` falls from 1 to 0.
export function messagesOf(model, { from, to }, now) {
  const lifetime = FRESH_SHARE * (to - from);
  const keepsAll = model.news.between(from, to).length <= KEPT_PER_MEMBER * model.agents.length;
  const byPath = new Map();
  for (const change of model.news.between(keepsAll ? from : Math.max(from, now - lifetime), now)) {
    if (change.sender !== null) byPath.set(`${change.sender} ${change.observer} ${change.transport}`, change);
  }
  // the more arrows remain, the fainter they are
  const faintest = keepsAll ? Math.max(0.3, Math.min(0.8, 25 / model.agents.length)) : 0;
  return [...byPath.values()].map((change) => {
    const freshness = Math.max(0, 1 - (now - change.at) / lifetime);
    return { ...change, freshness, opacity: faintest + (1 - faintest) * freshness };
  });
}

// With a `focus`, the arrows that brought the latest news to that agent stand out, back to where the news began.
export function drawArrows(c, spots, messages, focus) {
  const { line } = colours();
  const path = pathTo(focus, messages);
  for (const message of messages) {
    const { sender, observer, code, transport, freshness, opacity } = message;
    const [from, to] = [spots.get(sender), spots.get(observer)];
    if (!from || !to || from === to) continue;
    const width = Math.min(1.8, to.radius / 9) * (1 + (path.has(message) ? 1 : 0.8 * freshness));
    c.globalAlpha = !path.size ? opacity : path.has(message) ? 1 : opacity / 3;
    drawArrow(c, from, to, line[code], width, transport === "stream" ? [6, 4] : []);
  }
  c.globalAlpha = 1;
}

function pathTo(agent, messages) {
  const path = new Set();
  const byTime = messages.toSorted((a, b) => a.at - b.at);
  let message = byTime.findLast(({ observer }) => observer === agent);
  while (message && !path.has(message)) {
    path.add(message);
    const { at, sender, subject, code } = message;
    const isSameNews = (other) => other.subject === subject && other.code === code;
    message = byTime.findLast((other) => other.observer === sender && other.at <= at && isSameNews(other));
  }
  return path;
}

// The control point of an arrow. On a circle it lies further inside, so that the arrow crosses no other member.
function bendOf(from, to) {
  const middle = { x: (from.x + to.x) / 2, y: (from.y + to.y) / 2 };
  const isOnCircle = from.centre && from.centre === to.centre;
  const depth = isOnCircle ? Math.hypot(from.centre.x - middle.x, from.centre.y - middle.y) : 0;
  const pull = PULL * Math.min(2 * depth, Math.hypot(to.x - from.x, to.y - from.y));
  const { x, y } = isOnCircle ? towards(middle, from.centre, pull) : middle;
  return { x: x + BEND * (to.y - from.y), y: y - BEND * (to.x - from.x) };
}

function drawArrow(c, from, to, colour, width, dashes) {
  const bend = bendOf(from, to);
  const head = 4 + 2.6 * width;
  const [tail, tip] = [from, to].map((spot) => towards(spot, bend, spot.radius + 1.5));
  const neck = towards(to, bend, to.radius + 1.5 + head);
  c.beginPath();
  c.moveTo(tail.x, tail.y);
  c.quadraticCurveTo(bend.x, bend.y, neck.x, neck.y);
  strokePath(c, colour, width, dashes);
  const [across, down] = [0.45 * (tip.y - neck.y), 0.45 * (neck.x - tip.x)];
  polyline(c, [tip.x, tip.y], [neck.x + across, neck.y + down], [neck.x - across, neck.y - down]);
  fillPath(c, colour);
}

// The point at a distance from `start`, in the direction of `target`.
function towards(start, target, distance) {
  const share = distance / (Math.hypot(target.x - start.x, target.y - start.y) || 1);
  return { x: start.x + share * (target.x - start.x), y: start.y + share * (target.y - start.y) };
}

// A growing ring at each member that has just received news. Returns whether there is any.
export function drawRings(c, spots, news, now, speed) {
  const lifetime = RING_SECONDS * speed;
  const { line } = colours();
  const latest = new Map(news.between(now - lifetime, now).map((change) => [change.observer, change]));
  for (const { at, observer, code } of latest.values()) {
    const spot = spots.get(observer);
    const age = Math.min(1, (now - at) / lifetime);
    if (!spot) continue;
    c.globalAlpha = (1 - age) ** 1.5;
    circle(c, spot.x, spot.y, spot.radius + 2 + 0.8 * spot.radius * age);
    strokePath(c, line[code], 3 * (1 - age) + 1);
  }
  c.globalAlpha = 1;
  return latest.size > 0;
}
