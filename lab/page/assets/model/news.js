// News: every change of a view in time order, and the same changes combined into items that spread through the pool.
import { ALIVE, NONE, lastBefore, sum } from "moot/model/state.js";

export const FRESH = 4; // seconds during which news may still be spreading
const EVENT = 6; // the colour index of user events, tags and versions; lower indexes are statuses
const OLD_NEWS = 30; // seconds after which the same news is a new item
const FORMING = 3; // seconds in which agents that start together learn of each other

export class News {
  constructor(model) {
    this.model = model;
    // A change has the `kind` "status", "tags", "versions" or "event". `sender` is the agent whose message caused it,
    // or null. `of` is the number of agents that could have learned of it at that time.
    this.changes = [];
    this.refutations = [];
    this.items = []; // each is about one status of one member, and has the changes as its `receipts`
    this.open = new Map(); // the latest item for each key
    this.metadata = []; // by observer and member: the latest tags and versions
  }

  add(record, before) {
    if (record.t === "seen") {
      if (!record.isGiven) this.addStatus(record, before);
      this.addMetadata(record, before);
    } else if (record.t === "event-delivered") this.addEvent(record);
    else if (record.t === "refuted") {
      const { at, key, agent } = record;
      this.refutations.push({ kind: "refuted", at, key, subject: this.model.memberOf[agent] });
    }
  }

  addStatus({ at, key, observer, subject, code, incarnation, accuser, sender, transport }, before) {
    if (this.model.memberOf[observer] === subject || code === before) return;
    const joined = before === NONE;
    const isCatchingUp = joined && !(code === ALIVE && this.isNew(subject, observer));
    if (isCatchingUp && this.model.isRemote) return; // only this page is new
    const of = sum(this.model.now.countsOf(subject));
    const change = { kind: "status", at, key, observer, subject, code, before, accuser, sender, transport, of };
    this.changes.push(change);
    if (!isCatchingUp) this.addReceipt(`${subject} ${code} ${incarnation} ${joined}`, change);
  }

  // New tags or versions are news only in an entry that keeps its status.
  addMetadata({ at, key, observer, subject, code, metadata, sender, transport }, before) {
    const entries = (this.metadata[observer] ||= []);
    const old = entries[subject];
    entries[subject] = metadata;
    if (this.model.memberOf[observer] === subject || code !== before || !old || !metadata) return;
    if (String(old) === String(metadata)) return;
    const kind = old[0] === metadata[0] ? "versions" : "tags";
    const of = sum(this.model.now.countsOf(subject));
    this.changes.push({ kind, at, key, observer, subject, code: EVENT, sender, transport, of });
  }

  addEvent({ at, key, agent: observer, name, payload, ltime, sender, transport }) {
    const of = this.model.agents.filter((agent) => this.model.now.observes(agent)).length;
    const event = { code: EVENT, name, payload, ltime };
    this.changes.push({ kind: "event", at, key, observer, ...event, sender, transport, of });
  }

  // Whether a member started after an observer, or together with it.
  isNew(subject, observer) {
    const started = (agent) => this.model.lives[agent].findLast((life) => life.what === "started")?.at ?? Infinity;
    if (this.model.isRemote) return this.model.now.at > started(observer) + FORMING;
    return started(subject) > started(observer) - FORMING;
  }

  // Start a new item if the previous item is too old, or already has a receipt from this observer.
  addReceipt(key, change) {
    const { at, observer, subject, code, accuser, of } = change;
    let item = this.open.get(key);
    if (!item || at - item.last > OLD_NEWS || item.observers.has(observer)) {
      item = { at, subject, code, accuser, receipts: [], observers: new Set() };
      this.open.set(key, item);
      this.items.push(item);
    }
    Object.assign(item, { last: at, of });
    item.receipts.push(change);
    item.observers.add(observer);
  }

  // The changes from `since` to `until`, including both.
  between(since, until) {
    return this.changes.slice(lastBefore(this.changes, since - 1e-9) + 1, lastBefore(this.changes, until) + 1);
  }

  // The last item at or before `time` that passes `test`.
  last(time, test) {
    return this.items.findLast((item) => item.at <= time && test(item));
  }
}
