// The agents' values at the displayed time, in full.
import { allNames, clock, nameWithRole, printable } from "moot/format.js";
import { html, nothing } from "moot/lit.js";
import { DOWN, PAUSED, RUNNING, UNKNOWN } from "moot/model/state.js";
import { ID } from "moot/model/values.js";

const OUTAGES = { [UNKNOWN]: "unknown", [PAUSED]: "paused", [DOWN]: "not running" };

// This replaces the views if no agent reports a member list.
export function valueTable(page) {
  const { model, state, now } = page;
  if (!model.hasOnlyValues) return nothing;
  const { values } = model;
  const names = [...values.byName.keys()].sort();
  const cell = (agent, name) =>
    html`<td>${values.namesOf(agent).includes(name) ? values.inFull(name, values.at(agent, name, now)) : ""}</td>`;
  const row = (agent) => {
    const outage = OUTAGES[state.processes[agent]];
    const cells = names.map((name) => cell(agent, name));
    return html`<tr>
      <th scope="row">
        <button class="link" @click=${() => page.select(agent)}>${nameWithRole(model, agent)}</button>
        ${agent === model.notes.leaderAt(now) ? html`<b class="badge event">leader</b>` : nothing}
      </th>
      ${outage ? html`<td class="hint" colspan=${names.length}>${outage}</td>` : cells}
    </tr>`;
  };
  return html`<table>
    <tr>
      <th scope="col">Member</th>
      ${names.map((name) => html`<th scope="col">${printable(name)}</th>`)}
    </tr>
    ${model.agents.map(row)}
  </table>`;
}

// The tab beside the views. Running agents with the same value share a line, so that a large cluster needs few.
export function valueList({ model, state, now, tab }) {
  if (tab !== "value-list") return nothing;
  const { values } = model;
  const names = [...values.byName.keys()].sort((a, b) => (a === ID) - (b === ID) || a.localeCompare(b));
  const running = model.agents.filter((agent) => state.processes[agent] === RUNNING);
  const lines = (name) => {
    const agents = running.filter((agent) => values.namesOf(agent).includes(name));
    const byValue = [...Map.groupBy(agents, (agent) => values.at(agent, name, now))];
    return byValue.map(
      ([value, holders], index) =>
        html`<tr>
          ${index ? nothing : html`<th scope="rowgroup" rowspan=${byValue.length}>${printable(name)}</th>`}
          <th scope="row">${allNames(model, holders)}</th>
          <td>${values.inFull(name, value)}</td>
        </tr>`,
    );
  };
  const hasValues = running.some((agent) => values.namesOf(agent).length);
  const why = running.length ? "No running member reports values." : "No member is running.";
  return html`<h2>Values at ${clock(now)}</h2>
    ${hasValues ? nothing : html`<p class="empty">${why}</p>`}
    <table>
      ${names.map((name) => html`<tbody>${lines(name)}</tbody>`)}
    </table>`;
}
