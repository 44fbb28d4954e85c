// Text versions of the canvases, for screen readers.
import { explainPool } from "./explain.js";
import { html, render } from "./lit.js";
import { STATUSES } from "./state.js";
import { allNames, clock } from "./format.js";

export function readAloud(page) {
  const { model, state, now, player } = page;
  const { summary, details } = explainPool(model, state, now);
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
  const process = ["its process state is unknown", "it is running", "it is stopped", "its process is down"];
  const item = (agent) => {
    const counts = [...state.countsOf(model.memberOf[agent])].map(
      (count, code) => count && `seen as ${STATUSES[code]} by ${count}`,
    );
    return html`<li>
      ${model.label(agent)}: ${process[state.processes[agent]]};
      ${counts.filter(Boolean).join(", ") || "no other member is running"}
    </li>`;
  };
  return html`<ul>
    ${model.agents.map(item)}
  </ul>`;
}

function viewsText({ model, state }) {
  const groups = state.groups().slice(0, 8);
  return groups.map((group) => {
    const lists = (code) => model.members.filter((member) => state.status(group[0], member) === code);
    const seen = STATUSES.map(
      (status, code) => code && lists(code).length && `${status}: ${allNames(model, lists(code))}`,
    );
    return html`<p>
      ${allNames(model, group)} ${group.length === 1 ? "sees" : "see"} ${seen.filter(Boolean).join("; ")}.
    </p>`;
  });
}
