// The legend for all pictures.
import { html, nothing } from "moot/lit.js";
import { ALIVE, FAILED, LEAVING, LEFT, NONE, SUSPECT, statusText } from "moot/model/state.js";
import { badge } from "moot/panels/controls.js";

export function legend({ model }) {
  const status = (code) => html`<li>${badge(code)} ${statusText(code)}</li>`;
  const arrow = (dashes) =>
    html`<svg viewBox="0 0 26 10" aria-hidden="true">
      <path d="M0 5H19" stroke="currentColor" stroke-width="2" stroke-dasharray=${dashes} />
      <path d="M26 5L18 1V9Z" fill="currentColor" />
    </svg>`;
  const processes = html`<ul aria-label="The actual state of a process">
    <li>Process</li>
    <li><b class="process down" aria-hidden="true"></b> not running</li>
    <li><b class="process paused" aria-hidden="true"></b> paused</li>
  </ul>`;
  if (model.hasOnlyValues) return processes;
  return html`<ul aria-label="How the others list a member: its ring, and the cells">
      <li>Rings and cells</li>
      ${[ALIVE, SUSPECT, FAILED, LEAVING, LEFT, NONE].map(status)}
    </ul>
    ${model.isRemote ? nothing : processes}
    <ul class="arrows" aria-label="Arrows in a replay">
      <li>In a replay</li>
      <li>${arrow("none")} gossip (UDP)</li>
      <li>${arrow("5 3")} push/pull (TCP)</li>
      <li>no arrow: the member's own timeout or request, or an unknown sender</li>
    </ul>`;
}
