// News: changes in time order. Each change is one item, with a receipt for every member that learns of it.
import { ALIVE, NONE, lastBefore } from "moot/model/state.js";

export const FRESH = 4; // seconds during which news may still be spreading
const OLD_NEWS = 30; // seconds after which the same news is a new item
const FORMING = 3; // seconds in which agents that start together learn of each other
const MERGE_WINDOW = 60; // seconds in which rows about the same change are merged
const EFFECT_WINDOW = 0.25; // changes within this many seconds of an action count as its effects
const EVENT = 6; // the colour index of user events; lower indexes are statuses

export class News {
  constructor(model) {
    this.model = model;
    this.items = [];
    this.receipts = []; // the receipts of all items
    this.open = new Map(); // the latest item for each key
  }

  add(record, before) {
    const kinds = {
      life: "life",
      refuted: "refuted",
      command: "command",
      "fault-began": "fault",
      "fault-ended": "healed",
    };
    if (record.t === "seen") this.addStatus(record, before);
    else if (record.t === "event-delivered") this.addEvent(record);
    else if (record.t in kinds) {
      const { at, began = at, agent } = record;
      this.items.push({
        ...record,
        kind: kinds[record.t],
        began,
        last: at,
        subject: agent,
        receipts: [],
      });
    }
  }

  addStatus({ at, observer, subject, code, incarnation, accuser }, before) {
    const joined = before === NONE;
    if (observer === subject || code === before) return;
    if (joined && !(code === ALIVE && this.isNew(subject, observer))) return; // a new observer is catching up
    const others = this.running() - this.model.now.observes(subject);
    const news = { kind: "status", subject, code, accuser, joined };
    this.receive(`${subject} ${code} ${incarnation} ${joined}`, news, at, observer, others);
  }

  addEvent({ at, agent, name, payload, ltime }) {
    const news = { kind: "event", name, payload, code: EVENT };
    this.receive(`event ${name} ${ltime}`, news, at, agent, this.running());
  }

  // Whether a member started after an observer, or together with it.
  isNew(subject, observer) {
    const started = (agent) => this.model.lives[agent].findLast((life) => life.what === "started")?.at ?? Infinity;
    if (this.model.isRemote) return this.model.now.at > started(observer) + FORMING;
    return started(subject) > started(observer) - FORMING;
  }

  // Record a receipt; `of` is the number of receipts expected.
  // Start a new item if the previous item is too old, or already has a receipt from this observer.
  receive(key, news, at, observer, of) {
    let item = this.open.get(key);
    if (!item || at - item.last > OLD_NEWS || item.receipts.some((receipt) => receipt.observer === observer)) {
      item = { ...news, at, began: at, receipts: [] };
      this.open.set(key, item);
      this.items.push(item);
    }
    const receipt = { at, observer, code: news.code };
    Object.assign(item, { last: at, of });
    item.receipts.push(receipt);
    this.receipts.push(receipt);
  }

  running() {
    return this.model.agents.filter((agent) => this.model.now.observes(agent)).length;
  }

  // The last receipt of each member between two times.
  receivedBetween(since, until) {
    const latest = new Map();
    for (let index = lastBefore(this.receipts, until); index >= 0; index -= 1) {
      const receipt = this.receipts[index];
      if (receipt.at < since || latest.size === this.model.names.length) break;
      if (!latest.has(receipt.observer)) latest.set(receipt.observer, receipt);
    }
    return [...latest.values()];
  }

  // The last item at or before `time` that passes `test`.
  last(time, test) {
    return this.items.findLast((item) => item.began <= time && test(item));
  }

  // Sections of "What happened", the oldest first: an action, a fault or a process change, and the news after it.
  sections() {
    if (this.cached?.count === this.receipts.length + this.items.length) return this.cached.sections;
    const items = this.items.toSorted((a, b) => a.began - b.began || isCommand(b) - isCommand(a));
    const commands = items.filter(isCommand).map(sectionOf);
    const sections = [{ began: 0, cause: null, rows: [] }];
    const ended = new Map(); // the section in which each member was killed or stopped
    for (const item of items) {
      const section = sections.at(-1);
      if (["status", "event", "refuted"].includes(item.kind)) {
        // changes without a cause do not belong under "The pool forms"
        if (!section.cause && !item.joined && (section.rows[0]?.joined ?? true)) {
          sections.push({ began: item.began, cause: null, rows: [] });
        }
        addRow(ended.get(item.subject) ?? sections.at(-1), item);
        continue;
      }
      const caused = isCommand(item) ? undefined : this.causeOf(item, commands);
      const isStartup = !section.cause && item.kind === "life" && item.what === "started";
      if (isCommand(item)) sections.push(commands.find(({ cause }) => cause === item));
      else if (!caused && !isStartup) sections.push(sectionOf(item));
      if (item.kind !== "life") continue;
      if (["started", "resumed"].includes(item.what)) ended.delete(item.subject);
      else ended.set(item.subject, caused ?? sections.at(-1));
    }
    this.cached = { count: this.receipts.length + this.items.length, sections: sections.filter(hasContent) };
    return this.cached.sections;
  }

  // The section of the command that caused a fault or a process change, if any.
  causeOf(item, commands) {
    const isDuring = ({ cause }) => cause.began - EFFECT_WINDOW < item.began && item.began < cause.at + EFFECT_WINDOW;
    const during = commands.filter(isDuring);
    if (item.kind !== "life") return during.at(-1);
    const possible = during.filter(({ cause }) => cause.display.changes_processes);
    const name = this.model.names[item.subject];
    return possible.findLast(({ cause }) => cause.display.names?.includes(name)) ?? possible.at(-1);
  }
}

function sectionOf(cause) {
  return { began: cause.began, cause, rows: [] };
}

function isCommand(item) {
  return item.kind === "command";
}

function hasContent(section) {
  const isAlive = section.rows.some((row) => row.code === ALIVE);
  if (isAlive) section.rows = section.rows.filter((row) => row.kind !== "refuted"); // implied by "alive again"
  return section.cause || section.rows.length;
}

// Add news to a section. Members that undergo the same change share a row.
function addRow(section, item) {
  const isSame = ({ kind, code, joined, last }) =>
    kind === item.kind && code === item.code && joined === item.joined && item.began - last < MERGE_WINDOW;
  const row = item.kind !== "event" && section.rows.find(isSame);
  if (!row) {
    section.rows.push({ ...item, subjects: new Set([item.subject]), receipts: [...item.receipts] });
    return;
  }
  row.subjects.add(item.subject);
  row.last = Math.max(row.last, item.last);
  row.receipts.push(...item.receipts);
}
