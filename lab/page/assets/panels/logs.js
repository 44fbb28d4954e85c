// The logs of a recorded run, up to the displayed time: those of the selected members, or else of all.
import { clock, printable, someNames } from "moot/format.js";
import { html, nothing } from "moot/lit.js";
import { lastBefore } from "moot/model/state.js";

const LINES_MAX = 200;

export function logPanel({ source, model, selected, now }) {
  if (!source.logs.length) return nothing;
  const names = new Set(selected.map((agent) => model.names[agent]));
  const chosen = names.size ? source.logs.filter(({ agent }) => names.has(agent)) : source.logs;
  const end = lastBefore(chosen, now) + 1;
  const time = (at) => html`<time>${clock(Math.max(0, at))}</time>`;
  const item = ({ at, agent, text, has_stamp: hasStamp }) =>
    html`<li>${hasStamp ? time(at) : nothing} <b>${printable(agent)}</b> ${printable(text)}</li>`;
  const lines = chosen.slice(Math.max(0, end - LINES_MAX), end).reverse(); // the style sheet turns them back
  return html`<h2>${names.size ? `Log of ${someNames(model, selected)}` : "Logs"} until ${clock(now)}</h2>
    <ol tabindex="0" aria-label="Log lines">
      ${lines.map(item)}
    </ol>`;
}
