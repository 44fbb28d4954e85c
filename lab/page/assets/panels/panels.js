// Panels: the text and buttons around the canvases. `page` is the Page from app.js.
import { KEYS, actionsFor } from "moot/input/actions.js";
import { operationButton, underlined } from "moot/panels/controls.js";
import { explainPool } from "moot/panels/status.js";
import { html, nothing } from "moot/lit.js";
import { DOWN, NONE, STATUSES } from "moot/model/state.js";
import { VERBS } from "moot/tables.js";
import { clock, printable, shortText } from "moot/format.js";

const MARKS = { good: "✓", bad: "✗", open: "…" };

export function statusLine(page) {
  const { header, model, state, now } = page;
  const { mark, summary, details, offer } = explainPool(model, state, now);
  const scenario = header.scenario === "moot" ? "" : printable(header.scenario); // omit the default cluster name
  const programs = [...new Set(model.coverages.filter(Boolean).map(({ program }) => printable(program)))];
  const title = programs.length ? `${scenario} with ${programs.join(", ")}` : scenario;
  const name = header.runs?.length > 1 ? runChoice(page) : html`<span>${title}</span>`;
  const clearAll = operationButton(page, { label: "Clear all", operation: "clear", key: "c" });
  const ended = html`<span class="fault error">The cluster has ended. This is its last state.</span>`;
  return html`<p class="name">moot ${name}</p>
    <p class="verdict">
      <i class="mark ${mark}" aria-hidden="true">${MARKS[mark]}</i><b>${summary}</b
      ><span title=${details}>${details}</span>
      ${offer && page.can("process") ? operationButton(page, offer) : nothing}
    </p>
    <div class="faults">
      ${page.connected ? nothing : ended} ${state.faults.map((fault) => activeFault(page, fault))}
      ${state.faults.length > 1 && page.can("faults") ? clearAll : nothing}
      ${page.can("agents") ? operationButton(page, { label: "Add a member", operation: "add 1", key: "a" }) : nothing}
      <button class="button" aria-label="Shortcuts" title="Shortcuts   (?)" @click=${() => page.showKeys()}>?</button>
    </div>`;
}

function activeFault(page, { display }) {
  const undo = () => page.run(display.undo);
  const clear = html`<button aria-label="Clear ${display.text}" @click=${undo}>Clear</button>`;
  return html`<span class="fault"
    >${shortText(page.model, display)} ${page.can("faults") && page.player.isAtEnd ? clear : html`&nbsp;`}</span
  >`;
}

function runChoice(page) {
  const option = (run) => html`<option ?selected=${run === page.header.run}>${run}</option>`;
  return html`<select aria-label="Run" @change=${(event) => page.open(event.target.value)}>
    ${page.header.runs.map(option)}
  </select>`;
}

export function actionBar(page) {
  const { model, selected } = page;
  if (!page.can("process"))
    return html`<p class="hint">${selected.length ? nothing : "Click a member for an explanation."}</p>`;
  if (!selected.length) return html`<p class="hint">Click a member to act on it, or drag it out of the pool.</p>`;
  return actionsFor(model, selected).map((action) => operationButton(page, action));
}

export function viewsBar(page) {
  const sort = html`<button class="link" aria-pressed=${page.byGroup} @click=${() => page.sortByGroup()}>
    ${page.byGroup ? "Sort by number" : "Sort by group"}
  </button>`;
  return html`<div class="bar">
    <h2 id="views-title">Who sees whom</h2>
    ${page.model.agents.length > 16 ? sort : nothing}
  </div>`;
}

export function cellSentence({ model, state, cell }) {
  if (!model.observers.length && model.coverages.length) return "No agent reports a member list.";
  if (!cell) return "Each row shows what one agent sees.";
  const observer = model.label(cell.observer);
  const code = state.status(cell.observer, cell.subject);
  if (state.processes[cell.observer] === DOWN) return `${observer} is not running.`;
  const subject = cell.observer === cell.subject ? "itself" : model.label(cell.subject);
  return code === NONE
    ? `${observer} does not list ${subject}.`
    : `${observer} sees ${subject} as ${STATUSES[code]}.`;
}

function describePace({ isPlaying, speed }) {
  if (!isPlaying || (speed > 0.7 && speed < 1.4)) return "";
  const times = Number((speed < 1 ? 1 / speed : speed).toPrecision(2));
  return `, ${times} times ${speed < 1 ? "slower" : "faster"}`;
}

export function playerBar(page) {
  const { player, now } = page;
  const { from, to } = player.range;
  const decimals = Math.max(1, Math.min(4, Math.ceil(1.5 - Math.log10(to - from))));
  const title = player.isAtEnd ? "Timeline" : `At ${clock(now, decimals)}${describePace(player)}`;
  const figures = html`<button class="link" aria-pressed=${page.showsFigures} @click=${() => page.toggleFigures()}>
    Metrics
  </button>`;
  const end = player.live ? (player.isAtEnd ? "Live" : "Back to live") : "To the end";
  return html`<div class="bar">
      <h2 id="time-title">${title}</h2>
      ${page.model.samples.length ? figures : nothing} ${page.can("process") ? inputLine(page) : nothing}
      <button class="button" title="Space plays or pauses; + and - change the speed" @click=${() => page.play()}>
        ${player.isMoving ? "Pause" : "Play"}
      </button>
      <button class="button ${player.live ? "live" : ""}" aria-pressed=${player.isAtEnd} @click=${() => page.toEnd()}>
        ${end}
      </button>
    </div>
    ${page.error ? html`<p class="error" role="alert">${printable(page.error)}</p>` : nothing}`;
}

function inputLine(page) {
  const submit = (event) => {
    event.preventDefault();
    page.submit(event.target.elements.operation);
  };
  const undo = page.undo.at(-1);
  const option = ([verb, form]) => html`<option value="${verb} " label="${verb} ${form}"></option>`;
  return html`<form @submit=${submit}>
      <span aria-hidden="true">›</span>
      <input
        name="operation"
        list="verbs"
        maxlength="4096"
        autocomplete="off"
        spellcheck="false"
        aria-label="Operation"
        placeholder="kill 3, partition 1,2, delay 200ms 4 …  ( / )"
      />
    </form>
    <datalist id="verbs">${Object.entries(VERBS).map(option)}</datalist>
    <button class="button" ?disabled=${!undo} title=${undo || ""} @click=${() => page.undoLast()}>
      ${underlined("Undo", "u")}
    </button>`;
}

export function keysDialog(page) {
  return html`<h1 id="keys-title">Keyboard shortcuts</h1>
    <dl>
      ${KEYS.map(
        ([key, description]) =>
          html`<dt><kbd>${key}</kbd></dt>
            <dd>${description}</dd>`,
      )}
    </dl>
    <p>
      <label
        ><input
          type="checkbox"
          .checked=${page.hasShortcuts}
          @change=${(event) => page.setShortcuts(event.target.checked)}
        />
        Enable letter shortcuts</label
      >
    </p>
    <form method="dialog"><button class="button main">Close</button></form>`;
}

export function failure(error) {
  return html`<p class="verdict">
    <i class="mark bad" aria-hidden="true">✗</i><b>This page cannot show the history</b
    ><span>${printable(error.message)}</span>
  </p>`;
}
