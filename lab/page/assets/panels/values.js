// The table of values, which replaces the views if no agent reports a member list.
import { nameWithRole, printable } from "moot/format.js";
import { html, nothing } from "moot/lit.js";
import { DOWN, PAUSED, UNKNOWN } from "moot/model/state.js";

const OUTAGES = { [UNKNOWN]: "not started", [PAUSED]: "paused", [DOWN]: "not running" };

export function valueTable(page) {
  const { model, state, now } = page;
  if (!model.hasOnlyValues) return nothing;
  const { values } = model;
  const names = [...values.byName.keys()].sort();
  const cell = (agent, name) =>
    html`<td>${values.namesOf(agent).includes(name) ? values.label(name, values.at(agent, name, now)) : ""}</td>`;
  const row = (agent) => {
    const outage = OUTAGES[state.processes[agent]];
    const cells = names.map((name) => cell(agent, name));
    return html`<tr>
      <th scope="row">
        <button class="link" @click=${() => page.select(agent)}>${nameWithRole(model, agent)}</button>
        ${agent === model.leaderAt(now) ? html`<b class="badge event">leader</b>` : nothing}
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
