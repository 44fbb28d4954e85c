// The pool: members on a circle, or on a disc when there are many. The sides of a partition drift apart.
import { drawCross, drawMember } from "moot/draw/disc.js";
import { CIRCLE_MAX, NAME_HEIGHT, arrange } from "moot/draw/layout.js";
import { isPartition } from "moot/model/model.js";
import { circle, clear, colours, drawText, fillPath, fitText, polyline, strokePath } from "moot/draw/paint.js";
import { ALIVE, SUSPECT } from "moot/model/state.js";

const RING_SECONDS = 0.9;
const DRIFT = 7; // higher values move members faster
const LINKS_MAX = 60;

export class PoolView {
  constructor(canvas) {
    this.canvas = canvas;
    this.spots = new Map(); // by agent: x, y, radius
    this.areas = []; // one for each side of a partition
    this.isMoving = false; // whether members or rings are moving
    this.drawn = "";
    this.drawnAt = 0;
    this.reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");
  }

  // `speed` is the replay speed, or 0 when paused. Rings grow at the same speed.
  draw({ model, state, now, speed, selected, hovered, drag, key }) {
    const drawn = `${key} ${hovered} ${drag?.x} ${drag?.y}`;
    if (drawn === this.drawn && !this.isMoving) return;
    this.drawn = drawn;
    const { c, width, height } = clear(this.canvas);
    const sides = model.sides(state);
    const { spots, areas, namesFit } = arrange(sides, width, height);
    this.areas = areas;
    this.namesFit = namesFit;
    this.move(spots, width, height);
    for (const agent of drag?.agents || []) Object.assign(this.spots.get(agent), { x: drag.x, y: drag.y });
    if (sides.length > 1) areas.forEach((area) => drawArea(c, area));
    else if (spots.size > 2 && spots.size <= CIRCLE_MAX) {
      const [{ y }] = spots.values(); // the first one is at the top
      circle(c, width / 2, height / 2 - NAME_HEIGHT / 3, height / 2 - NAME_HEIGHT / 3 - y);
      strokePath(c, colours().edge, 1.5);
    }
    const centre = hovered ?? (selected.length === 1 ? selected[0] : null);
    if (centre !== null) this.drawObservers(c, state, model, centre);
    for (const link of cutLinks(model, state)) this.drawCut(c, link);
    for (const [agent, spot] of this.spots) {
      drawMember(
        c,
        spot,
        state.countsOf(model.memberOf[agent]),
        state.processes[agent],
        model.agents.indexOf(agent) + 1,
      );
    }
    for (const [agent, spot] of this.spots) {
      this.drawName(c, spot, model.label(agent), { selected: selected.includes(agent), hovered: agent === hovered });
    }
    for (const fault of state.faults) this.drawFault(c, model, fault);
    if (speed && !this.reducedMotion.matches) this.drawRings(c, model.news, now, speed);
    if (drag) drawOperation(c, drag, width);
  }

  // Move members towards their targets.
  move(targets, width, height) {
    const time = performance.now() / 1000;
    const part = 1 - Math.exp(-DRIFT * Math.min(0.05, time - this.drawnAt));
    this.drawnAt = time;
    this.isMoving = false;
    const isFirst = !this.spots.size;
    for (const agent of this.spots.keys()) if (!targets.has(agent)) this.spots.delete(agent);
    for (const [agent, target] of targets) {
      const spot = this.spots.get(agent) || (isFirst ? { ...target } : { x: width / 2, y: height / 2, radius: 1 });
      for (const key of ["x", "y", "radius"]) {
        const far = Math.abs(target[key] - spot[key]) > 0.3 && !this.reducedMotion.matches;
        spot[key] = far ? spot[key] + (target[key] - spot[key]) * part : target[key];
        this.isMoving ||= far;
      }
      this.spots.set(agent, spot);
    }
  }

  drawName(c, { x, y, radius }, name, { selected, hovered }) {
    const palette = colours();
    if (selected || hovered) {
      circle(c, x, y, radius + 4.5);
      strokePath(c, palette.accent, selected ? 2.5 : 1.5);
    }
    if (!this.namesFit && !hovered) return;
    c.font = palette.font(12, selected ? 650 : 500);
    drawText(c, fitText(c, name, 130), x, y + radius + 7, palette.text, { baseline: "top", halo: true });
  }

  // Draw a line from each observer, coloured by how it sees the member.
  drawObservers(c, state, model, agent) {
    const { line } = colours();
    const to = this.spots.get(agent);
    if (!to) return;
    for (const [observer, from] of this.spots) {
      if (observer === agent || !state.observes(observer)) continue;
      const code = state.status(observer, model.memberOf[agent]);
      polyline(c, [from.x, from.y], [to.x, to.y]);
      if (code === ALIVE) strokePath(c, line[code], 1.5);
      else strokePath(c, line[code], 2, code === SUSPECT ? [2, 4] : [7, 4]);
    }
  }

  // A cut link, with an arrow when only one direction is cut.
  drawCut(c, { from, to, bothWays }) {
    const source = this.spots.get(from);
    const target = this.spots.get(to);
    const { bad, card } = colours();
    if (!source || !target) return;
    const angle = Math.atan2(target.y - source.y, target.x - source.x);
    const length = Math.hypot(target.x - source.x, target.y - source.y);
    c.save();
    c.translate(source.x, source.y);
    c.rotate(angle);
    const start = source.radius + 5;
    const end = length - target.radius - 6;
    const middle = (start + end) / 2;
    polyline(c, [start, 0], [end, 0]);
    strokePath(c, bad, 2, [3, 4]);
    if (!bothWays) {
      polyline(c, [end + 3, 0], [end - 6, -5], [end - 6, 5]);
      fillPath(c, bad);
    }
    circle(c, middle, 0, 7);
    fillPath(c, card);
    drawCross(c, middle, 0, 4, 2);
    c.restore();
  }

  // A warning badge on each member that a fault names.
  drawFault(c, model, fault) {
    if (isPartition(fault) || fault.operation.verb === "cut") return; // these have their own pictures
    const { card, fill, ink, font } = colours();
    for (const agent of model.named(fault.display.names)) {
      const spot = this.spots.get(agent);
      if (!spot || spot.radius < 8) continue;
      const x = spot.x + spot.radius * 0.78;
      const y = spot.y - spot.radius * 0.78;
      circle(c, x, y, 7.5);
      fillPath(c, fill[SUSPECT]);
      strokePath(c, card, 2);
      c.font = font(11, 800);
      drawText(c, "!", x, y + 0.5, ink[SUSPECT]);
    }
  }

  // A growing ring at each member that has just received news.
  drawRings(c, news, now, speed) {
    const lifetime = RING_SECONDS * speed;
    const many = this.spots.size > CIRCLE_MAX;
    const { line } = colours();
    for (const { at, observer, code } of news.receivedBetween(now - lifetime, now)) {
      const spot = this.spots.get(observer);
      const age = (now - at) / lifetime;
      if (!spot) continue;
      this.isMoving = true;
      c.globalAlpha = (1 - age) ** 1.5;
      circle(c, spot.x, spot.y, spot.radius + 2 + (many ? 9 : 26) * age);
      strokePath(c, line[code], (many ? 4 : 3) * (1 - age) + 1);
    }
    c.globalAlpha = 1;
  }

  agentAt({ x, y }) {
    for (const [agent, spot] of this.spots) if (Math.hypot(x - spot.x, y - spot.y) <= spot.radius + 6) return agent;
    return null;
  }
}

// The links to draw as cut. Cuts of one protocol or port, and of all links of a member or the pool, are not drawn.
function cutLinks(model, state) {
  const isAll = (end) => end[0] === "all";
  const agentsAt = (end) => (isAll(end) ? model.agents : model.named(end));
  const links = [];
  for (const { operation } of state.faults) {
    if (operation.verb !== "cut") continue;
    const { source, to: target, both_ways: bothWays, protocol, port } = operation.links;
    if (protocol || port || (isAll(target) && (bothWays || isAll(source)))) continue;
    for (const from of agentsAt(source)) {
      for (const to of agentsAt(target)) if (from !== to) links.push({ from, to, bothWays });
    }
  }
  return links.slice(0, LINKS_MAX);
}

function drawArea(c, { x, y, radius }) {
  circle(c, x, y, radius);
  fillPath(c, colours().soft);
  strokePath(c, colours().faint, 2, [5, 5]);
}

// Preview the operation that a drop would run.
function drawOperation(c, { x, y, label }, width) {
  const { accent, mono } = colours();
  c.font = mono(12);
  const half = c.measureText(label).width / 2 + 4;
  const middle = Math.max(half, Math.min(width - half, x));
  drawText(c, label, middle, y - 34, accent, { baseline: "bottom", halo: true });
}
