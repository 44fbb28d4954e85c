// Timeline rows for the agents' metrics: the median and the maximum across agents.
import { colours, drawText, strokePath } from "moot/draw/paint.js";
import { duration } from "moot/format.js";

const ROW = 24; // pixels
const amount = (value) => (value < 1000 ? `${Math.round(value)}` : `${(value / 1000).toFixed(1)} k`);

const METRICS = [
  { label: "Bytes/s", key: "bytes", isRate: true, text: amount },
  { label: "Packets/s", key: "messages", isRate: true, text: amount },
  { label: "Health score", key: "health", text: amount },
  { label: "HTTP latency", key: "http", text: duration },
];

// Draw the rows below `top`, and return their bottom edge.
export function drawMetrics(c, timeline, model, top) {
  const { accent, faint, font } = colours();
  for (const { label, key, isRate, text } of METRICS) {
    const seconds = bySecond(model.samples, key, isRate, timeline);
    if (!seconds.length) continue;
    const most = Math.max(...seconds.map(({ values }) => values.at(-1))) || 1;
    const bottom = top + ROW - 4;
    const y = (metric) => bottom - (metric / most) * (ROW - 10);
    timeline.drawLabel(c, label, top + ROW / 2);
    drawLine(c, timeline, seconds, ({ values }) => y(values.at(-1)), faint);
    drawLine(c, timeline, seconds, ({ values }) => y(values[values.length >> 1]), accent);
    c.font = font(10);
    drawText(c, text(most), timeline.left + 4, top + 6, faint, { align: "left" });
    top += ROW;
  }
  return top + 4;
}

function drawLine(c, timeline, seconds, y, colour) {
  c.beginPath();
  for (const second of seconds) c.lineTo(timeline.x(second.at), y(second));
  strokePath(c, colour, 1.2);
}

// The sorted values of all agents for each visible second.
function bySecond(samples, key, isRate, { from, to }) {
  const seconds = new Map();
  for (const series of samples.filter(Boolean)) {
    const measured = series.filter((sample) => sample[key] >= 0 && sample.at > from - 2 && sample.at < to + 1);
    measured.forEach((sample, index) => {
      const before = measured[index - 1];
      if (isRate && !before) return;
      const value = isRate ? (sample[key] - before[key]) / Math.max(0.5, sample.at - before.at) : sample[key];
      const at = Math.floor(sample.at) + 0.5;
      if (!seconds.has(at)) seconds.set(at, []);
      seconds.get(at).push(Math.max(0, value)); // a restarted agent counts from 0
    });
  }
  const sorted = [...seconds].sort(([a], [b]) => a - b);
  return sorted.map(([at, values]) => ({ at, values: values.sort((a, b) => a - b) }));
}
