// Who sees whom: a row is an observer, a column a member.
import { SYMBOLS, clear, colours, drawText, fitText } from "moot/draw/paint.js";
import { DOWN, STOPPED } from "moot/model/state.js";

const NAMED_MAX = 32; // with more rows than this, names are omitted
const DOT = 6; // pixels; smaller cells are drawn as one image
const LETTERS = "ABCDEFGH";

export class MatrixView {
  constructor(canvas) {
    this.canvas = canvas;
    this.image = document.createElement("canvas");
    this.grid = { left: 0, top: 0, size: 1, rows: [], columns: [] };
    this.drawn = "";
  }

  draw({ model, state, selected, cell, byGroup, key }) {
    const drawn = `${key} ${cell?.observer} ${cell?.subject}`;
    if (drawn === this.drawn) return;
    this.drawn = drawn;
    const { c, width, height } = clear(this.canvas);
    const groups = state.groups();
    const rows = byGroup ? sorted(model.observers, groups) : model.observers;
    const columns = byGroup ? sorted(model.members, groups) : model.members;
    this.grid = this.layOut(c, model, rows, columns, width, height);
    if (this.grid.size < DOT) this.drawImage(c, state);
    else rows.forEach((observer, row) => this.drawRow(c, state, observer, row));
    if (rows.length <= NAMED_MAX) this.drawNames(c, model, state, selected, cell);
    if (groups.length > 1) this.drawGroups(c, groups);
    if (cell) this.drawCursor(c, cell);
  }

  layOut(c, model, rows, columns, width, height) {
    const { font } = colours();
    const named = rows.length <= NAMED_MAX;
    const right = 26;
    c.font = font(12, 650);
    const names = rows.map((agent) => fitText(c, model.label(agent), width * 0.3));
    const nameWidth = named ? Math.max(...names.map((name) => c.measureText(name).width), 0) + 14 : 4;
    const top = named ? 22 : 4;
    const size = Math.max(
      1,
      Math.min(54, (width - nameWidth - right) / columns.length, (height - top - 4) / rows.length),
    );
    const spareWidth = width - nameWidth - right - size * columns.length;
    const spareHeight = height - top - size * rows.length;
    const left = nameWidth + Math.max(0, spareWidth / 2);
    return { left, top: top + Math.max(0, spareHeight / 3), size, rows, columns, names };
  }

  drawRow(c, state, observer, row) {
    const palette = colours();
    const { left, top, size, columns } = this.grid;
    const process = state.processes[observer];
    const gap = size > 12 ? 2 : 1;
    const corner = Math.min(5, size / 6);
    const y = top + size * row;
    c.font = palette.mono(Math.min(15, size * 0.5));
    c.textAlign = "center";
    c.textBaseline = "middle";
    columns.forEach((subject, column) => {
      const code = state.status(observer, subject);
      const x = left + size * column;
      c.globalAlpha = process === STOPPED ? 0.45 : 1;
      c.fillStyle = process === DOWN ? palette.dead : palette.pattern[code];
      c.beginPath();
      c.roundRect(x + gap / 2, y + gap / 2, size - gap, size - gap, corner);
      c.fill();
      if (size < 13 || process === DOWN) return;
      c.fillStyle = palette.ink[code];
      c.fillText(SYMBOLS[code], x + size / 2, y + size / 2 + 0.5);
    });
    c.globalAlpha = 1;
  }

  // Thousands of cells: one pixel each, scaled up.
  drawImage(c, state) {
    const palette = colours();
    const { left, top, size, rows, columns } = this.grid;
    this.image.width = columns.length;
    this.image.height = rows.length;
    const pixels = this.image.getContext("2d");
    const data = pixels.createImageData(columns.length, rows.length);
    const bytes = new Uint32Array(data.data.buffer);
    const down = pixel(pixels, palette.down);
    const fills = palette.fill.map((colour) => pixel(pixels, colour));
    let index = 0;
    for (const observer of rows) {
      const isDown = state.processes[observer] === DOWN;
      const start = observer * state.capacity;
      for (const subject of columns) bytes[index++] = isDown ? down : fills[state.cells[start + subject]];
    }
    pixels.putImageData(data, 0, 0);
    c.imageSmoothingEnabled = false;
    c.drawImage(this.image, left, top, size * columns.length, size * rows.length);
  }

  drawNames(c, model, state, selected, cell) {
    const palette = colours();
    const { left, top, size, rows, columns, names } = this.grid;
    rows.forEach((agent, row) => {
      const isMarked = selected.includes(agent) || cell?.observer === agent;
      c.font = palette.font(Math.min(12, size), isMarked ? 650 : 500);
      const colour = isMarked ? palette.accent : state.processes[agent] === DOWN ? palette.faint : palette.text;
      drawText(c, names[row], left - 9, top + size * (row + 0.5), colour, { align: "right" });
    });
    columns.forEach((member, column) => {
      const isMarked = selected.includes(member) || cell?.subject === member;
      const number = model.agents.indexOf(member) + 1;
      if (size < 15 && number % 5 && !isMarked) return; // only every fifth number fits
      c.font = palette.font(11, isMarked ? 700 : 500);
      drawText(c, number, left + size * (column + 0.5), top - 11, isMarked ? palette.accent : palette.faint);
    });
  }

  // Draw a letter after each row. Agents that see the same members as alive get the same letter.
  drawGroups(c, groups) {
    const { font, sides } = colours();
    const { left, top, size, rows, columns } = this.grid;
    if (size < 9) return;
    const x = left + size * columns.length + 8;
    c.font = font(11, 700);
    groups.forEach((group, number) => {
      for (const agent of group) {
        const y = top + size * (rows.indexOf(agent) + 0.5);
        drawText(c, LETTERS[number] || "…", x, y, sides[number % 4], { align: "left" });
      }
    });
  }

  drawCursor(c, { observer, subject }) {
    const { left, top, size, rows, columns } = this.grid;
    c.lineWidth = 2;
    c.strokeStyle = colours().accent;
    const x = left + size * columns.indexOf(subject);
    const y = top + size * rows.indexOf(observer);
    c.strokeRect(x - 0.5, y - 0.5, size + 1, size + 1);
  }

  cellAt({ x, y }) {
    const { left, top, size, rows, columns } = this.grid;
    const observer = rows[Math.floor((y - top) / size)];
    const subject = columns[Math.floor((x - left) / size)];
    return observer === undefined || subject === undefined ? null : { observer, subject };
  }
}

// Sort by group, so that a partition appears as blocks.
function sorted(members, groups) {
  const grouped = groups.flat().filter((member) => members.includes(member));
  return [...grouped, ...members.filter((member) => !grouped.includes(member))];
}

function pixel(c, colour) {
  c.fillStyle = colour;
  const [red, green, blue] = [1, 3, 5].map((index) => parseInt(c.fillStyle.slice(index, index + 2), 16));
  return ((255 << 24) | (blue << 16) | (green << 8) | red) >>> 0;
}
