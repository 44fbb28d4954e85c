// The panel for the selected member, or suggestions if none is selected.
import { questionsFor } from "moot/input/actions.js";
import { badge, commandFor, operationButton, withCode } from "moot/panels/controls.js";
import { explainMember } from "moot/panels/explain.js";
import { html, nothing } from "moot/lit.js";
import { DOWN, reveals } from "moot/model/state.js";
import { count, duration, printable, programWithVersion, shortText } from "moot/format.js";

// The internal tags of Nomad's servers, which the panel hides. For other members, they can mean anything.
const INTERNAL_TAGS = ["id", "port", "rpc_addr", "vsn", "mvn", "raft_vsn", "expect", "bootstrap", "nonvoter"];

export function memberPanel(page) {
  const { model, state, now, selected, header } = page;
  if (!selected.length && document.getElementById("verdicts")) return nothing;
  if (!selected.length && page.can("process")) return questions(page);
  if (!selected.length) return header.live ? nothing : recordedRun(page);
  const member = selected.at(-1);
  const { sentences, offers, faults } = explainMember(model, state, member, now);
  const buttons = offers.map((offer, index) => offerButton(page, offer, !index)).filter(Boolean);
  const log = html`<button class="link" aria-expanded=${Boolean(page.log)} @click=${() => page.toggleLog()}>
    Log
  </button>`;
  return html`<div class="heading">
      ${model.observers.length ? badge(state.mainStatus(model.memberOf[member])) : nothing}
      <h1>${model.label(member)}</h1>
      ${selected.length > 1 ? html`<span class="hint">and ${selected.length - 1} more</span>` : nothing}
      ${page.can("logs") ? log : nothing}
    </div>
    <div class="sentences">
      ${sentences.map((sentence) => html`<p>${withCode(sentence)}</p>`)}
      ${faults.map(({ display }) => html`<p>Active fault: <code>${shortText(model, display)}</code>.</p>`)}
    </div>
    ${buttons.length ? html`<div class="offers">${buttons}</div>` : nothing} ${facts(page, member)}
    ${page.log?.isCut ? cutLog(page.log) : nothing}
    ${page.log ? html`<pre id="log" tabindex="0" aria-label="Log">${logText(page.log)}</pre>` : nothing}`;
}

function cutLog({ file }) {
  return html`<p class="hint">The start of the log is cut here. Its file is <code>${printable(file)}</code>.</p>`;
}

function logText({ text }) {
  return text.split("\n").map(printable).join("\n");
}

function offerButton(page, offer, main) {
  const { label, member } = offer;
  if (member !== undefined) return html`<button class="button" @click=${() => page.select(member)}>${label}</button>`;
  if (!page.can("process") || !page.player.isAtEnd) return null;
  return operationButton(page, { ...offer, main });
}

// All facts are those at the displayed time. The server's details describe only the present.
function facts({ model, state, now, details, header, player }, member) {
  const { views = {}, tags = {} } = (player.isAtEnd && details[member]) || {};
  const trips = Object.values(views)
    .map((view) => view.rtt?.measured)
    .filter(Boolean);
  const flaps = Math.max(0, ...Object.values(views).map((view) => view.flaps));
  const health = state.processes[member] === DOWN ? undefined : model.healthAt(member, now);
  const visibleTags = Object.entries(tags).filter(([key]) => tags.role !== "nomad" || !INTERNAL_TAGS.includes(key));
  const rows = [];
  const add = (name, value) =>
    value &&
    rows.push(
      html`<dt>${name}</dt>
        <dd>${printable(value)}</dd>`,
    );
  const start = model.lives[member].findLast(({ at, what }) => what === "started" && at <= now);
  const { capabilities, build } = start ?? {};
  const program = capabilities?.program ?? "moot";
  const described = build?.version ? `${program} ${build.version}` : programWithVersion(header, program);
  add("Program", start && !model.isRemote && described);
  add("Role", start?.role);
  add("Address", start?.address?.replace(/:0$/, "")); // a member that does not gossip has no such port
  if (state.viewless[member]) add("View", "not reported");
  if (state.processes[member] !== DOWN) {
    for (const name of model.values.namesOf(member)) add(printable(name), describeValue(model, member, name, now));
  }
  if (state.incarnations[member] || reveals(capabilities, "incarnations")) {
    const incarnation = state.incarnations[member] || "unknown"; // a remote member list has no incarnations
    add("Incarnation", `${incarnation}${flaps ? `, flapped ${flaps === 1 ? "once" : `${flaps} times`}` : ""}`);
  }
  add("Round trip", trips.length && `${durations(trips)}, measured by ${count(trips.length, "member")}`);
  add("Health score", health >= 0 && `${health}${health ? ": the member itself is slow" : ", healthy"}`);
  add("Tags", visibleTags.map(([key, value]) => `${key}=${value}`).join("  "));
  add("Command", start?.command);
  return html`<dl>${rows}</dl>`;
}

function describeValue({ values }, member, name, now) {
  const value = values.at(member, name, now);
  const label = values.label(name, value);
  return value && label !== printable(value) ? `${value} (${label})` : values.inFull(name, value);
}

function durations(seconds) {
  const [least, most] = [duration(Math.min(...seconds)), duration(Math.max(...seconds))];
  return least === most ? least : `${least} to ${most}`;
}

function questions(page) {
  const ask = ({ question, operation }) =>
    html`<li>
      <button class="button" title=${commandFor(operation)} @click=${() => page.run(operation)}>
        … ${question}? <code>${operation}</code>
      </button>
    </li>`;
  return html`<h1>What happens if …</h1>
    <ul class="questions">
      ${questionsFor(page.model).map(ask)}
    </ul>`;
}

function recordedRun(page) {
  const { model, header } = page;
  const members = header.backend === "simulator" ? "simulated members" : "members";
  return html`<h1>A recorded run</h1>
    <div class="sentences">
      <p>${model.agents.length} ${members}, ${duration(model.end)}. Drag in the timeline to go to any time.</p>
    </div>
    <div class="offers">
      <button class="button main" @click=${() => page.play()}>${page.player.isPlaying ? "Freeze" : "Play"}</button>
    </div>`;
}
