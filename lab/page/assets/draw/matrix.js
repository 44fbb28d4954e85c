// The views as a matrix: each row shows how one observer lists the members in the columns.
import { SYMBOLS, clear, colours, drawTag, drawText, fitName, labelStep, strokePath } from "moot/draw/paint.js";
import { roleSuffix } from "moot/format.js";
import { PAUSED } from "moot/model/state.js";

const NAMED_MIN = 11; // pixels; lower rows have numbers instead of names
const DOT = 6; // pixels; smaller cells are drawn as one image
const FRAME_MIN = 14;
const LETTERS = "ABCDEFGH";

export class MatrixView {
  constructor(canvas) {
    this.canvas = canvas;
    this.image = document.createElement("canvas");
    this.grid = { left: 0, top: 0, size: 1, rows: [], columns: [] };
    this.drawn = "";
  }

  draw({ model, state, selected, cell, wrongCell, sortsByView, key }) {
    const drawn = `${key} ${cell?.observer} ${cell?.subject} ${Boolean(wrongCell)}`;
    if (drawn === this.drawn) return;
    this.drawn = drawn;
    const { c, width, height } = clear(this.canvas);
    const byView = state.observersByView();
    const rows = sortsByView ? sorted(model.observers, byView) : model.observers;
    const columns = sortsByView ? sorted(model.members, byView) : model.members;
    this.grid = this.layOut(c, model, rows, columns, width, height);
    if (!rows.length) return;
    if (this.grid.size < DOT) this.drawImage(c, state);
    else for (const [row, observer] of rows.entries()) this.drawRow(c, state, observer, row);
    if (byView.length > 1) this.drawViewLetters(c, byView);
    if (wrongCell) this.drawWrongCell(c, wrongCell);
    if (cell) this.drawCursor(c, cell);
    const isAboutWrongCell = wrongCell && Object.values(wrongCell).every((member) => selected.includes(member));
    const marked = cell ?? (isAboutWrongCell ? wrongCell : null);
    this.drawLabels(c, model, state, marked ? [marked.observer] : selected, marked ? [marked.subject] : selected);
  }

  layOut(c, model, rows, columns, width, height) {
    const { font } = colours();
    const [top, right] = [20, 22];
    const isNamed = Math.min(height - top, 0.65 * width) / rows.length >= NAMED_MIN;
    c.font = font(12, 650);
    const name = (agent) =>
      isNamed ? fitName(c, model.label(agent), width * 0.36, roleSuffix(model, agent)) : numberOf(model, agent);
    const names = rows.map(name);
    const nameWidth = Math.max(...names.map((name) => c.measureText(name).width), 0) + 14;
    const size = Math.min(64, (width - nameWidth - right) / columns.length, (height - top - 4) / rows.length);
    const spareWidth = width - nameWidth - right - size * columns.length;
    const spareHeight = height - top - size * rows.length;
    const left = nameWidth + Math.max(0, spareWidth / 2);
    return { left, top: top + Math.max(0, spareHeight / 3), size, rows, columns, names, isNamed };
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
      c.globalAlpha = process === PAUSED ? 0.45 : 1;
      c.fillStyle = state.isUp(observer) ? palette.pattern[code] : palette.dead;
      c.beginPath();
      c.roundRect(x + gap / 2, y + gap / 2, size - gap, size - gap, corner);
      c.fill();
      if (size < 13 || !state.isUp(observer)) return;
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
    const down = pixel(pixels, palette.band);
    const fills = palette.fill.map((colour) => pixel(pixels, colour));
    let index = 0;
    for (const observer of rows) {
      const isDown = !state.isUp(observer);
      const start = observer * state.capacity;
      for (const subject of columns) bytes[index++] = isDown ? down : fills[state.cells[start + subject]];
    }
    pixels.putImageData(data, 0, 0);
    c.imageSmoothingEnabled = size * c.getTransform().a < 1; // or else whole rows would be left out
    c.drawImage(this.image, left, top, size * columns.length, size * rows.length);
  }

  // Label as many rows and columns as fit, and always the marked ones.
  drawLabels(c, model, state, markedRows, markedColumns) {
    const { accent, faint, text, card, font } = colours();
    const { left, top, size, rows, columns, names, isNamed } = this.grid;
    const middle = (index) => size * (index + 0.5);
    const mark = (label, x, y) => drawTag(c, label, x, y, { colour: accent, background: card });
    const isCovered = (index, all, marked, pixels) =>
      marked.some((agent) => Math.abs(all.indexOf(agent) - index) * size < pixels);
    const rowStep = isNamed ? 1 : labelStep(size, 16);
    rows.forEach((agent, row) => {
      const isMarked = isNamed && markedRows.includes(agent);
      if ((row + 1) % rowStep || (!isNamed && isCovered(row, rows, markedRows, 14))) return;
      c.font = font(isNamed ? Math.min(12, size) : 11, isMarked ? 650 : 500);
      const colour = isMarked ? accent : !isNamed || !state.isUp(agent) ? faint : text;
      drawText(c, names[row], left - 7, top + middle(row), colour, { align: "right" });
    });
    const columnStep = labelStep(size, columns.length < 100 ? 17 : 27);
    columns.forEach((member, column) => {
      const isMarked = columnStep === 1 && markedColumns.includes(member);
      if ((column + 1) % columnStep || (columnStep > 1 && isCovered(column, columns, markedColumns, 24))) return;
      c.font = font(11, isMarked ? 700 : 500);
      drawText(c, numberOf(model, member), left + middle(column), top - 10, isMarked ? accent : faint);
    });
    for (const agent of isNamed ? [] : markedRows.filter((agent) => rows.includes(agent))) {
      mark(numberOf(model, agent), left - 18, top + middle(rows.indexOf(agent)));
    }
    for (const member of columnStep === 1 ? [] : markedColumns.filter((member) => columns.includes(member))) {
      mark(numberOf(model, member), left + middle(columns.indexOf(member)), top - 10);
    }
  }

  // Draw a letter after each row, or a coloured bar if the rows are too low. Agents that list the same members as
  // alive get the same one.
  drawViewLetters(c, byView) {
    const { font, sides } = colours();
    const { left, top, size, rows, columns } = this.grid;
    const x = left + size * columns.length + 6;
    c.font = font(11, 700);
    byView.forEach((observers, number) => {
      c.fillStyle = sides[number % sides.length];
      for (const agent of observers) {
        const y = top + size * rows.indexOf(agent);
        if (size >= 9) drawText(c, LETTERS[number] || "…", x, y + size / 2, c.fillStyle, { align: "left" });
        else if (number < sides.length) c.fillRect(x, y, 5, size + 0.3);
      }
    });
  }

  // A frame with a halo, so that it also stands out among small red cells.
  drawWrongCell(c, { observer, subject }) {
    const { left, top, size, rows, columns } = this.grid;
    const side = Math.max(size, FRAME_MIN);
    const corner = (index) => size * (index + 0.5) - side / 2;
    c.beginPath();
    c.rect(left + corner(columns.indexOf(subject)), top + corner(rows.indexOf(observer)), side, side);
    strokePath(c, colours().card, 7);
    strokePath(c, colours().bad, 3.5);
  }

  // Outline a cell, and lead the eye to its labels.
  drawCursor(c, { observer, subject }) {
    const { left, top, size, rows, columns } = this.grid;
    const x = left + size * columns.indexOf(subject);
    const y = top + size * rows.indexOf(observer);
    c.fillStyle = c.strokeStyle = colours().accent;
    c.globalAlpha = size < NAMED_MIN ? 0.4 : 0;
    c.fillRect(left, y, x - left, size);
    c.fillRect(x, top, size, y - top);
    c.globalAlpha = 1;
    c.lineWidth = 2;
    c.strokeRect(x - 0.5, y - 0.5, size + 1, size + 1);
  }

  cellAt({ x, y }) {
    const { left, top, size, rows, columns } = this.grid;
    const observer = rows[Math.floor((y - top) / size)];
    const subject = columns[Math.floor((x - left) / size)];
    return observer === undefined || subject === undefined ? null : { observer, subject };
  }
}

function numberOf(model, agent) {
  return String(model.agents.indexOf(agent) + 1);
}

// Sort by view, so that a partition appears as blocks.
function sorted(members, byView) {
  const observers = byView.flat().filter((member) => members.includes(member));
  return [...observers, ...members.filter((member) => !observers.includes(member))];
}

function pixel(c, colour) {
  c.fillStyle = colour;
  const [red, green, blue] = [1, 3, 5].map((index) => parseInt(c.fillStyle.slice(index, index + 2), 16));
  return ((255 << 24) | (blue << 16) | (green << 8) | red) >>> 0;
}
