// The logs of a recorded run, around the displayed time: those of the selected members, or else of all.
import { clock, count, printable, someNames } from "moot/format.js";
import { html, nothing } from "moot/lit.js";
import { lastBefore, sum } from "moot/model/state.js";

const EARLIER_MAX = 200;
const LATER_MAX = 3; // more would push the lines of the displayed time out of sight

export function logPanel(page) {
  const { logs, model, selected, now, logFilter } = page;
  if (!logs.length) return nothing;
  const names = new Set(selected.map((agent) => model.names[agent]));
  const chosen = names.size ? logs.filter(({ agent }) => names.has(agent)) : logs;
  const wanted = logFilter.toLowerCase();
  const matches = wanted ? chosen.filter(({ text }) => text.toLowerCase().includes(wanted)) : chosen;
  const next = lastBefore(matches, now) + 1;
  // the style sheet turns the lines back
  const lines = matches.slice(Math.max(0, next - EARLIER_MAX), next + LATER_MAX).reverse();
  const omitted = html`<li class="empty">Go back in time for ${count(next - EARLIER_MAX, "earlier line")}.</li>`;
  const cuts = model.notes.cutLogs.filter(({ agent }) => !names.size || selected.includes(agent));
  const empty = html`<li class="empty">No lines match${cuts.length ? " in the part that this page has" : ""}.</li>`;
  const setFilter = ({ target }) => {
    page.logFilter = target.value;
    page.change();
  };
  return html`<div class="bar">
      <h2>${names.size ? `Log of ${someNames(model, selected)}` : "Logs"} at ${clock(now)}</h2>
      <input
        type="search"
        placeholder="Filter"
        aria-label="Filter the log lines"
        .value=${logFilter}
        @input=${setFilter}
      />
    </div>
    ${cuts.length ? html`<p class="hint">${describeCuts(model, cuts)}</p>` : nothing}
    <ol tabindex="0" aria-label="Log lines">
      ${lines.length ? lines.map((line) => logLine(page, line)) : empty}
      ${next > EARLIER_MAX ? omitted : nothing}
    </ol>`;
}

function describeCuts(model, cuts) {
  const namesOf = (some) => someNames(model, some.map(({ agent }) => agent));
  const omitted = sum(cuts.map(({ lines }) => lines));
  const overflowed = cuts.filter(({ is_whole: isWhole }) => !isWhole);
  const amount = omitted ? `: this page omits ${count(omitted, "line")}` : "";
  const folder = `${printable(cuts[0].folder)}, relative to the report`;
  const where = overflowed.length
    ? `The files are in ${folder}. For ${namesOf(overflowed)}, they have overflowed 8 MiB, and also lack the start.`
    : `The whole logs are in ${folder}.`;
  return `The start of the log is cut for ${namesOf(cuts)}${amount}. ${where}`;
}

function logLine(page, { at, agent, text, has_stamp: hasStamp }) {
  const time = hasStamp ? html`<time>${clock(Math.max(0, at))}</time>` : nothing;
  return html`<li class=${at > page.now ? "later" : ""}>${time} <b>${printable(agent)}</b> ${printable(text)}</li>`;
}
