// Dragging members apart: out of the pool, or to another side of a partition.
import { pointOf } from "moot/draw/paint.js";
import { printable, ranges } from "moot/format.js";

const DRAG_THRESHOLD = 10; // pixels before a click becomes a drag
const NO_CHANGE = { operation: "", label: "" };
const HEAL = { operation: "heal partition", label: "heal partition" };

export function listenToDrags(page) {
  const { canvas } = page.pool;
  let start = null;
  let isDragged = false; // the click that ends a drag selects nothing
  const end = () => {
    start = page.drag = null;
    page.change();
  };
  canvas.addEventListener("pointerdown", (event) => {
    const { x, y } = pointOf(event);
    const agent = page.pool.agentAt({ x, y });
    isDragged = false;
    if (agent === null || event.button || !page.can("faults") || !page.player.isAtEnd) return;
    start = { x, y, agents: page.selected.includes(agent) ? page.selected : [agent] };
    canvas.setPointerCapture(event.pointerId);
  });
  canvas.addEventListener("pointermove", (event) => {
    const { x, y } = pointOf(event);
    if (!start || (!page.drag && Math.hypot(x - start.x, y - start.y) < DRAG_THRESHOLD)) return;
    isDragged = true;
    page.drag = { agents: start.agents, x, y, ...partitionAfter(page, start.agents, x, y) };
    page.change();
  });
  canvas.addEventListener("pointerup", () => {
    if (page.drag?.operation) page.run(page.drag.operation);
    end();
  });
  canvas.addEventListener("pointercancel", end);
  canvas.addEventListener("click", (event) => isDragged && event.stopImmediatePropagation(), { capture: true });
  const cancel = (event) => {
    if (event.key !== "Escape" || !start) return;
    event.stopPropagation(); // keep the selection
    end();
  };
  window.addEventListener("keydown", cancel, { capture: true });
}

// The operation that puts members where they are dropped, and its label. Both are empty if nothing would change.
function partitionAfter({ model, state, pool }, agents, x, y) {
  const sides = model.sides(state);
  const area = pool.areas.find((area) => Math.hypot(x - area.x, y - area.y) < area.radius);
  const target = sides.findIndex((side) => side.includes(area?.agents[0]));
  if (target >= 0 && agents.every((agent) => sides[target].includes(agent))) return NO_CHANGE;
  const changed = sides.map((side, number) => {
    const rest = side.filter((agent) => !agents.includes(agent));
    return number === target ? [...rest, ...agents] : rest;
  });
  if (target < 0) changed.push(agents);
  const bySize = changed.filter((side) => side.length).sort((a, b) => a.length - b.length);
  if (bySize.length < 2) return sides.length < 2 ? NO_CHANGE : HEAL;
  const listed = bySize.slice(0, -1); // the largest side is implied
  const selectors = listed.map((side) => model.selector(side));
  const labels = listed.map((side) => (side.length > 2 ? ranges(model, side) : model.selector(side)));
  return { operation: `partition ${selectors.join(" ")}`, label: printable(`partition ${labels.join(" ")}`) };
}
