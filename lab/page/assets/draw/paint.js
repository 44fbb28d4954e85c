// Drawing helpers for all canvases. Colours come from the style sheet, sizes are CSS pixels, and `c` is a 2D context.
import { STATUSES } from "moot/model/state.js";

export const SYMBOLS = [".", "+", "s", "<", "-", "x"]; // by status, as `moot cluster views` prints them
const TILE = 6; // pixels

let palette = null;

// Call this when the style changes.
export function resetColours() {
  palette = null;
}

export function colours() {
  if (palette) return palette;
  const style = getComputedStyle(document.documentElement);
  const colour = (name) => style.getPropertyValue(`--${name}`).trim();
  const byStatus = (suffix) => STATUSES.map((status) => colour(status + suffix));
  const family = getComputedStyle(document.body).fontFamily;
  palette = {
    font: (size, weight = 500) => `${weight} ${size}px ${family}`,
    mono: (size) => `600 ${size}px ui-monospace, "DejaVu Sans Mono", monospace`,
    fill: byStatus(""),
    ink: byStatus("-ink"),
    line: [...byStatus("-line"), colour("accent")], // the last is for events
    sides: ["a", "b", "c", "d"].map((side) => colour(`side-${side}`)),
  };
  for (const name of ["text", "faint", "soft", "edge", "band", "card", "accent", "bad", "down"])
    palette[name] = colour(name);
  const dots = (c) => {
    for (const at of [1.5, 4.5]) c.fillRect(at - 0.75, at - 0.75, 1.5, 1.5);
  };
  const rising = (c) => {
    for (const x of [-TILE, 0, TILE]) line(c, x, TILE, x + TILE, 0);
  };
  const falling = (c) => {
    for (const x of [-TILE, 0, TILE]) line(c, x, 0, x + TILE, TILE);
  };
  const level = (c) => line(c, 0, TILE / 2, TILE, TILE / 2);
  const [none, alive, suspect, leaving, left, failed] = palette.fill;
  palette.pattern = [
    none,
    alive,
    tile(suspect, colour("suspect-mark"), dots),
    tile(leaving, colour("leaving-mark"), falling),
    tile(left, colour("left-mark"), level),
    tile(failed, colour("failed-mark"), rising),
  ];
  palette.fault = tile(palette.soft, palette.band, rising);
  palette.dead = tile(palette.down, palette.band, level);
  return palette;
}

function line(c, x, y, toX, toY) {
  polyline(c, [x, y], [toX, toY]);
  c.stroke();
}

function tile(background, ink, draw) {
  const canvas = document.createElement("canvas");
  const sharpness = 2;
  canvas.width = canvas.height = TILE * sharpness;
  const c = canvas.getContext("2d");
  c.scale(sharpness, sharpness);
  c.fillStyle = background;
  c.fillRect(0, 0, TILE, TILE);
  c.fillStyle = c.strokeStyle = ink;
  draw(c);
  const pattern = c.createPattern(canvas, "repeat");
  pattern.setTransform(new DOMMatrix().scale(1 / sharpness));
  return pattern;
}

// Canvas sizes assume the default font size, and scale with the browser's setting.
function textScale() {
  return parseFloat(getComputedStyle(document.documentElement).fontSize) / 16;
}

// Clear a canvas, and match it to its parent's size and the screen's resolution.
export function clear(canvas) {
  const scale = textScale();
  const ratio = (window.devicePixelRatio || 1) * scale;
  const width = canvas.parentElement.clientWidth / scale;
  const height = canvas.parentElement.clientHeight / scale;
  if (canvas.width !== Math.round(width * ratio) || canvas.height !== Math.round(height * ratio)) {
    canvas.width = Math.round(width * ratio);
    canvas.height = Math.round(height * ratio);
  }
  const c = canvas.getContext("2d");
  c.setTransform(ratio, 0, 0, ratio, 0, 0);
  c.clearRect(0, 0, width, height);
  return { c, width, height };
}

// The canvas coordinates of a pointer event.
export function pointOf({ offsetX, offsetY }) {
  const scale = textScale();
  return { x: offsetX / scale, y: offsetY / scale };
}

export function circle(c, x, y, radius) {
  c.beginPath();
  c.arc(x, y, Math.max(0, radius), 0, 2 * Math.PI);
}

export function polyline(c, ...points) {
  c.beginPath();
  for (const [x, y] of points) c.lineTo(x, y);
}

export function fillPath(c, colour) {
  c.fillStyle = colour;
  c.fill();
}

export function strokePath(c, colour, width, dashes = []) {
  c.strokeStyle = colour;
  c.lineWidth = width;
  c.setLineDash(dashes);
  c.stroke();
  c.setLineDash([]);
}

// Draw text in the current font. A halo keeps it legible on top of lines.
export function drawText(c, text, x, y, colour, { align = "center", baseline = "middle", halo = false } = {}) {
  c.textAlign = align;
  c.textBaseline = baseline;
  if (halo) {
    c.lineJoin = "round";
    c.lineWidth = 4;
    c.strokeStyle = colours().card;
    c.strokeText(text, x, y);
  }
  c.fillStyle = colour;
  c.fillText(text, x, y);
}

// Draw text in a rounded box around a point, or as near to it as the canvas allows.
export function drawTag(c, text, x, y, { colour, background }) {
  const scale = c.getTransform().a;
  const [width, height] = [c.canvas.width / scale, c.canvas.height / scale];
  c.font = colours().font(11, 600);
  const label = fitText(c, text, Math.min(260, width - 16));
  const half = c.measureText(label).width / 2 + 6;
  const middle = Math.max(half + 1, Math.min(width - half - 1, x));
  const level = Math.max(9.5, Math.min(height - 9.5, y));
  c.beginPath();
  c.roundRect(middle - half, level - 8.5, 2 * half, 17, 8.5);
  fillPath(c, background);
  strokePath(c, colour, 1);
  drawText(c, label, middle, level + 0.5, colour);
}

// How many rows or columns of a size in pixels to count between labels that need `space`.
export function labelStep(size, space) {
  return [1, 2, 5, 10, 20, 50, 100].find((step) => step * size >= space) ?? 200;
}

// Shorten a name in its middle, because the names of a cluster's members differ at their ends. `suffix` stays whole.
export function fitName(c, name, width, suffix = "") {
  let label = name + suffix;
  for (let kept = Math.min(name.length - 1, Math.ceil(width / 4)); kept > 3; kept -= 1) {
    if (c.measureText(label).width <= width) break;
    label = `${name.slice(0, kept >> 1)}…${name.slice((kept >> 1) - kept)}${suffix}`;
  }
  return label;
}

// Truncate text to a width, with an ellipsis.
export function fitText(c, text, width) {
  if (text.length < 4 || c.measureText(text).width <= width) return text;
  let length = Math.min(text.length, Math.ceil(width / 4));
  while (length > 1 && c.measureText(`${text.slice(0, length)}…`).width > width) length -= 1;
  return `${text.slice(0, length)}…`;
}
