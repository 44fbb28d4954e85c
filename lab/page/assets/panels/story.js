// The "What happened" panel. Each section shows an action and the news that followed; the newest comes first.
import { badge } from "moot/panels/controls.js";
import { html, nothing } from "moot/lit.js";
import { ALIVE } from "moot/model/state.js";
import { clock, describeChange, duration, printable, shortText, someNames } from "moot/format.js";

const SECTIONS_MAX = 60;
const SLOW_MOTION_MAX = 2; // seconds; news that took longer to spread needs no slow motion
const CHANGES = {
  killed: "was killed",
  ended: "exited on its own",
  left: "left, and its process ended",
  paused: "was paused",
  resumed: "was resumed",
  started: "was started",
  leaving: "is leaving",
};

export function story(page) {
  const { model } = page;
  const sections = model.news.sections().slice(-SECTIONS_MAX).reverse();
  const save = html`<button class="link" title="Download a file for moot lab run" @click=${() => page.saveScenario()}>
    Save as scenario
  </button>`;
  const items = sections.map((section) => sectionItem(page, section));
  return html`<div class="bar">
      <h2 id="news-title">What happened</h2>
      ${page.can("process") && model.commands.length ? save : nothing}
    </div>
    <ol class="sections" tabindex="0" aria-labelledby="news-title">
      ${items.length ? items : html`<li class="empty">Nothing yet.</li>`}
    </ol>`;
}

function when(page, time) {
  return html`<button class="link" title="Go to this time" @click=${() => page.seek(time)}>
    <time>${clock(time)}</time>
  </button>`;
}

function sectionItem(page, { began, cause, rows }) {
  const title = cause ? describeCause(page.model, cause) : rows[0].joined ? "The pool forms" : "Changes";
  const hasEffect = rows.length || cause.reply || cause.error;
  const unseen = html`<p class="row"><span></span><small>No view has changed.</small></p>`;
  return html`<li class=${began > page.now ? "later" : "earlier"}>
    <h3>${when(page, began)}<span>${title}</span></h3>
    ${rows.map((row) => newsRow(page, row))} ${hasEffect ? nothing : unseen}
  </li>`;
}

function describeCause(model, { kind, display, error, reply, agent, what }) {
  if (kind === "life" && model.isRemote) {
    return `${model.label(agent)} ${what === "started" ? "is responding" : "has stopped responding"}`;
  }
  if (kind === "life") return `${model.label(agent)} ${CHANGES[what]}`;
  const code = html`<code>${shortText(model, display)}</code>`;
  if (kind === "healed") return html`${code} is over`;
  if (error) return html`${code}<small class="error">${printable(error)}</small>`;
  const isSilent = reply?.responses === 0;
  const why = isSilent ? ": no member handles this query, or the responses came too late" : "";
  return reply ? html`${code}<small>${printable(display.reply)}${why}</small>` : code;
}

function newsRow(page, row) {
  const { model, now } = page;
  const known = row.receipts.filter((receipt) => receipt.at <= now).length;
  const lasted = row.last - row.began;
  const spread = known > 1 ? `, within ${duration(lasted)}` : "";
  let reach = "";
  if (known && row.kind === "event") reach = `${known} of ${row.of} received it${spread}`;
  else if (known)
    reach = (row.subjects.size === 1 ? `${known} of ${row.of} know` : `${known} views changed`) + spread;
  const replay = html`<button class="link" @click=${() => page.replay(row.began, row.last)}>
    ${lasted < SLOW_MOTION_MAX ? "Replay slowly" : "Replay"}
  </button>`;
  return html`<div class="row ${row.began > now ? "later" : ""}">
    <span></span>${badge(row.code ?? ALIVE)}
    <p>${describeNews(model, row)} <small>${reach} ${row.receipts.length > 1 ? replay : nothing}</small></p>
  </div>`;
}

function describeNews(model, { kind, code, subjects, joined, name, payload }) {
  if (kind === "event") return html`event ${printable(name)} ${payload && html`<code>${printable(payload)}</code>`}`;
  const change = kind === "refuted" ? "refuted a suspicion" : describeChange(code, subjects.size, joined);
  return `${someNames(model, subjects)} ${change}`;
}
