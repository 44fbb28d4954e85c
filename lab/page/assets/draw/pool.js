// The pool: members on a circle, or on a disc when there are many. The sides of a partition drift apart.
import { drawArrows, drawRings, messagesOf } from "moot/draw/arrows.js";
import { NUMBERED_MIN, drawMember } from "moot/draw/disc.js";
import { drawFaults, linkedEnds } from "moot/draw/faults.js";
import { CIRCLE_MAX, ROLE_HEIGHT, arrange } from "moot/draw/layout.js";
import {
  circle,
  clear,
  colours,
  drawTag,
  drawText,
  fillPath,
  fitName,
  polyline,
  strokePath,
} from "moot/draw/paint.js";
import { nameWithRole, roleOf } from "moot/format.js";
import { ALIVE, DOWN, NONE, PAUSED, RUNNING, SUSPECT } from "moot/model/state.js";

const DRIFT = 7; // higher values move members faster
const TAGS_MAX = 6; // names that appear unasked where there is no room for all
const [SIDE_GAP, LINK_GAP] = [10, 36]; // pixels between areas, without and with a fault's arrow

export class PoolView {
  constructor(canvas) {
    this.canvas = canvas;
    this.spots = new Map(); // by agent: x, y, radius
    this.areas = []; // the sides of a partition that have running members, or the ends of a fault on links
    this.isMoving = false; // whether members or rings are moving
    this.drawn = "";
    this.drawnAt = 0;
    this.size = "";
    this.reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");
  }

  // `speed` is the replay speed, or 0 when paused. Rings grow at the same speed. `traced` is the player's.
  draw({ model, state, now, speed, traced, selected, hovered, drag, key }) {
    const drawn = `${key} ${hovered} ${drag?.x} ${drag?.y} ${traced && now}`;
    if (drawn === this.drawn && !this.isMoving) return;
    this.drawn = drawn;
    const { c, width, height } = clear(this.canvas);
    this.drawGround(c, model, state, width, height);
    for (const agent of drag?.agents || []) Object.assign(this.spots.get(agent), { x: drag.x, y: drag.y });
    const focus = hovered ?? (selected.length === 1 ? selected[0] : null);
    if (focus !== null && !traced) this.drawObservers(c, state, model, focus);
    const isOut = ([agent]) => [DOWN, PAUSED].includes(state.processes[agent]);
    const marksOnTop = [...this.spots].sort((a, b) => isOut(a) - isOut(b));
    for (const [agent, spot] of marksOnTop) {
      const number = model.agents.indexOf(agent) + 1;
      drawMember(c, spot, state.countsOf(model.memberOf[agent]), state.processes[agent], number);
    }
    const hasRings = speed > 0 && !this.reducedMotion.matches && drawRings(c, this.spots, model.news, now, speed);
    this.isMoving ||= hasRings;
    if (traced) drawArrows(c, this.spots, messagesOf(model, traced, now), focus);
    drawFaults(c, model, state, this.spots, this.areas);
    this.drawNames(c, model, state, selected, hovered);
    drawLeader(c, this.spots.get(model.notes.leaderAt(now)));
    if (drag) drawOperation(c, drag, width);
  }

  // Place the members, and draw the circles that they are on or in.
  drawGround(c, model, state, width, height) {
    const { edge, soft, faint } = colours();
    const sides = model.sides(state);
    const linked = linkedEnds(model, state);
    const parts = sides.length > 1 ? sides : (linked ?? sides);
    const gap = linked ? LINK_GAP : SIDE_GAP;
    const { spots, areas, namesFit } = arrange(parts, width, height, { gap, hasRoles: model.roles.size > 1 });
    const isPool = ({ agents }) => agents.some((agent) => state.processes[agent] === RUNNING);
    Object.assign(this, { areas: sides.length > 1 ? areas.filter(isPool) : areas, namesFit });
    this.move(spots, width, height);
    if (parts.length > 1) {
      for (const { x, y, radius } of this.areas) {
        circle(c, x, y, radius);
        fillPath(c, soft);
        if (sides.length > 1) strokePath(c, faint, 2, [5, 5]);
      }
    } else if (spots.size > 2 && spots.size <= CIRCLE_MAX) {
      const [{ y, centre }] = spots.values(); // the first one is at the top
      circle(c, centre.x, centre.y, centre.y - y);
      strokePath(c, edge, 1.5);
    }
  }

  // Move members towards their targets.
  move(targets, width, height) {
    const time = performance.now() / 1000;
    const part = 1 - Math.exp(-DRIFT * Math.min(0.05, time - this.drawnAt));
    this.drawnAt = time;
    this.isMoving = false;
    if (this.size !== `${width} ${height}`) this.spots.clear(); // or else members would drift in from outside
    this.size = `${width} ${height}`;
    const isFirst = !this.spots.size;
    for (const agent of this.spots.keys()) if (!targets.has(agent)) this.spots.delete(agent);
    for (const [agent, target] of targets) {
      const spot = this.spots.get(agent) || (isFirst ? { ...target } : { x: width / 2, y: height / 2, radius: 1 });
      for (const key of ["x", "y", "radius"]) {
        const far = Math.abs(target[key] - spot[key]) > 0.3 && !this.reducedMotion.matches;
        spot[key] = far ? spot[key] + (target[key] - spot[key]) * part : target[key];
        this.isMoving ||= far;
      }
      this.spots.set(agent, Object.assign(spot, { centre: target.centre }));
    }
  }

  // Without room for all names, name the selected members, and a few that are out if their numbers do not fit.
  drawNames(c, model, state, selected, hovered) {
    const { accent, text, faint, card, font } = colours();
    const out = model.agents.filter((agent) => [DOWN, PAUSED].includes(state.processes[agent]));
    const tagged = new Set(out.length <= TAGS_MAX ? out.filter((agent) => this.isTiny(agent)) : []);
    for (const agent of [...selected.slice(-TAGS_MAX), hovered]) tagged.add(agent);
    for (const [agent, { x, y, radius }] of this.spots) {
      const isSelected = selected.includes(agent);
      if (isSelected || agent === hovered) {
        circle(c, x, y, radius + Math.min(4.5, radius / 3));
        strokePath(c, accent, isSelected ? 2.5 : 1.5);
      }
      if (!this.namesFit) continue;
      c.font = font(12, isSelected ? 650 : 500);
      drawText(c, fitName(c, model.label(agent), 130), x, y + radius + 7, text, { baseline: "top", halo: true });
      c.font = font(11);
      drawText(c, roleOf(model, agent), x, y + radius + 8 + ROLE_HEIGHT, faint, { baseline: "top", halo: true });
    }
    for (const agent of this.namesFit ? [] : tagged) {
      const spot = this.spots.get(agent);
      const colour = selected.includes(agent) || agent === hovered ? accent : text;
      if (!spot) continue;
      drawTag(c, nameWithRole(model, agent), spot.x, spot.y + spot.radius + 13, { colour, background: card });
    }
  }

  isTiny(agent) {
    return this.spots.get(agent)?.radius < NUMBERED_MIN;
  }

  // Draw a line from each observer that lists a member, coloured by the status that it lists. In a large pool, only
  // from those that differ from the majority.
  drawObservers(c, state, model, agent) {
    const { line } = colours();
    const to = this.spots.get(agent);
    if (!to) return;
    const usual = this.spots.size > CIRCLE_MAX ? state.mainStatus(model.memberOf[agent]) : null;
    for (const [observer, from] of this.spots) {
      if (observer === agent || !state.observes(observer)) continue;
      const code = state.status(observer, model.memberOf[agent]);
      if (code === usual || code === NONE) continue;
      polyline(c, [from.x, from.y], [to.x, to.y]);
      if (code === ALIVE) strokePath(c, line[code], 1.5);
      else strokePath(c, line[code], usual === null ? 2 : 1, code === SUSPECT ? [2, 4] : [7, 4]);
    }
  }

  // The nearest member, if the point is on it or close to it.
  agentAt({ x, y }) {
    const distance = (agent) => Math.hypot(x - this.spots.get(agent).x, y - this.spots.get(agent).y);
    const near = [...this.spots.keys()].filter((agent) => distance(agent) <= this.spots.get(agent).radius + 6);
    return near.sort((a, b) => distance(a) - distance(b))[0] ?? null;
  }
}

// The tag is to the left of the member, because its name is below it, and its faults are above it.
function drawLeader(c, spot) {
  if (!spot) return;
  const { accent, card } = colours();
  drawTag(c, "leader", spot.x - spot.radius - 20, spot.y, { colour: card, background: accent });
}

// Preview the operation that a drop would run.
function drawOperation(c, { x, y, label }, width) {
  const { accent, mono } = colours();
  c.font = mono(12);
  const half = c.measureText(label).width / 2 + 4;
  const middle = Math.max(half, Math.min(width - half, x));
  drawText(c, label, middle, y - 34, accent, { baseline: "bottom", halo: true });
}
