// Text versions of the canvases, for screen readers.
import { explainPool } from "moot/panels/status.js";
import { html, render } from "moot/lit.js";
import { STATUSES, statusText } from "moot/model/state.js";
import { allNames, clock, count, nameWithRole } from "moot/format.js";

const ROWS_MAX = 8;

export function readAloud(page) {
  const { model, state, now, player } = page;
  if (page.header.error) return;
  const { summary, details } = explainPool(model, state, now, page.header.partial);
  const text = `${summary}. ${details}`;
  const announced = document.getElementById("announced"); // a live region: changes are announced immediately
  if (announced.textContent !== text) announced.textContent = text;
  render(poolText(page), document.getElementById("pool-text"));
  render(viewsText(page), document.getElementById("views-text"));
  const slider = page.timeline.canvas;
  slider.setAttribute("aria-valuemax", player.end.toFixed(1));
  slider.setAttribute("aria-valuenow", now.toFixed(1));
  slider.setAttribute("aria-valuetext", player.isAtEnd && player.live ? "now" : clock(now, 1));
}

function poolText({ model, state }) {
  const process = ["its process state is unknown", "it is running", "it is paused", "its process is down"];
  const item = (agent) => {
    const counts = [...state.countsOf(model.memberOf[agent])].map(
      (views, code) => views && `${statusText(code)} in ${count(views, "view")}`,
    );
    return html`<li>
      ${nameWithRole(model, agent)}: ${process[state.processes[agent]]};
      ${counts.filter(Boolean).join(", ") || "no other view is known"}
    </li>`;
  };
  return html`<ul>
    ${model.agents.map(item)}
  </ul>`;
}

// Describe the rows of the matrix. Equal rows are described once, and the most common ones come first.
function viewsText({ model, state }) {
  const members = model.members;
  const byRow = new Map();
  for (const agent of state.observersByView().flat()) {
    const row = members.map((member) => state.status(agent, member)).join();
    byRow.set(row, [...(byRow.get(row) ?? []), agent]);
  }
  const common = [...byRow.values()].sort((a, b) => b.length - a.length).slice(0, ROWS_MAX);
  return common.map((observers) => {
    const lists = (code) => members.filter((member) => state.status(observers[0], member) === code);
    const parts = STATUSES.map(
      (status, code) => code && lists(code).length && `${allNames(model, lists(code))} as ${status}`,
    );
    return html`<p>
      ${allNames(model, observers)} ${observers.length === 1 ? "lists" : "list"} ${parts.filter(Boolean).join("; ")}.
    </p>`;
  });
}
