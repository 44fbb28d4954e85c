// The status line: whether the pool has agreed at a given time. Pure functions of the model.
import { joinOf, repairOf } from "moot/input/actions.js";
import { joinBlocker } from "moot/model/faults.js";
import { FRESH } from "moot/model/news.js";
import {
  DOWN,
  FAILED,
  LEAVING,
  LEFT,
  NONE,
  RUNNING,
  STATUSES,
  PAUSED,
  SUSPECT,
  UNKNOWN,
  isAlive,
  statusText,
  sum,
} from "moot/model/state.js";
import { LEADER } from "moot/model/values.js";
import { ago, allNames, count, listing, printable, ranges, shortText } from "moot/format.js";

const VIEWS_MAX = 3; // different views to describe
const STALE_MAX = 2; // members with stale entries to describe; fewer than STALE_MAX in commentary.py
const CHANGES = { paused: "was paused", killed: "was killed", left: "left" };

// Returns a mark ("good", "bad", or "open" while unsettled), a summary, details, and an optional remedy.
// The summary says that agents agree only if the goal `agreed` is reached. `partial` has a warning for each list
// that ACLs may have filtered.
export function explainPool(model, state, now, partial = []) {
  const explanation = explainViews(model, state, now);
  if (explanation.mark !== "good") return explanation;
  if (model.notes.lacksMajorityAt(now)) {
    return { ...explanation, mark: "bad", summary: `${explanation.summary}, but the majority is lost` };
  }
  if (!partial.length) return explanation;
  return { ...explanation, mark: "open", details: `${explanation.details}, of those that the token may read` };
}

function explainViews(model, state, now) {
  const byView = state.observersByView();
  const running = model.agents.filter((agent) => state.processes[agent] === RUNNING);
  if (!byView.length && running.length) {
    const summary = `${running.length} of ${count(model.agents.length, "member")} running`;
    if (!model.values.byName.has(LEADER)) return { mark: "open", summary, details: "none reports a member list" };
    const leader = model.notes.leaderAt(now);
    if (!running.includes(leader)) {
      return { mark: "bad", summary: "No majority names a running leader", details: summary };
    }
    const namesLeader = (agent) => model.notes.namedAgents.get(model.values.at(agent, LEADER, now)) === leader;
    const votes = running.filter(namesLeader).length;
    const details = `named by ${votes} of ${count(running.length, "running member")}`;
    return { mark: votes === running.length ? "good" : "open", summary: `${model.label(leader)} leads`, details };
  }
  if (!byView.length) return explainNoView(model, state);
  const { pools, stale } = model.notes.agreementAt(now);
  if (pools === 1 && areViewsRight(model, state, byView.flat())) {
    return stale.length ? explainStale(model, stale) : explainAgreement(model, state, byView.flat());
  }
  if (byView.length === 1) return explainSameView(model, state, now, byView[0]);
  const split = (explain) => withStale(model, stale, explain(model, state, byView));
  const arePools = pools === byView.length;
  if (arePools && areSeparate(state, byView)) return split(explainSeparate);
  if (arePools && areSides(model, state, byView)) return split(explainSplit);
  return explainSpreading(model, state, now, byView.flat()) ?? explainDisagreement(model, now, byView);
}

// Whether these observers list exactly the running members as alive. The notes can lag some milliseconds behind the
// views, which is long in a slow replay. A member without a view need not be listed, and an unknown process can run.
function areViewsRight(model, state, observers) {
  const running = new Set(observers.map((agent) => model.memberOf[agent]));
  return model.members.every((member) => {
    const counts = state.countsOf(member); // reading each view instead would cost the square of the pool's size
    const all = [...STATUSES.keys()].filter((code) => counts[code]);
    if (state.observes(member)) all.push(state.status(member, member));
    const codes = state.viewless[member] ? all.filter((code) => code !== NONE) : all;
    const isKnown = !state.viewless[member] && state.processes[member] !== UNKNOWN;
    const expected = isKnown ? running.has(member) : isAlive(codes[0]);
    return codes.every((code) => isAlive(code) === expected);
  });
}

function explainNoView(model, state) {
  if (model.isRemote) {
    return { mark: "open", summary: "No followed agent responds", details: "the state of the pool is unknown" };
  }
  const [label, verb] = state.processes.includes(PAUSED) ? ["Resume all", "resume"] : ["Start all", "start"];
  return { mark: "bad", summary: "No member is running", details: "", offer: { label, operation: `${verb} all` } };
}

function explainAgreement(model, state, running) {
  const summary = allOf(model, running, "agree");
  const hasSuspects = running.some((agent) => state.countsOf(agent)[SUSPECT]);
  return { mark: hasSuspects ? "open" : "good", summary, details: describeView(model, state, running) };
}

function explainStale(model, stale) {
  const differing = [...new Set(stale.map(([, claim]) => claim.replace("stale-", "")))].sort().join(" and ");
  return { mark: "open", summary: `Statuses agree, but ${differing} differ`, details: describeStale(model, stale) };
}

function withStale(model, stale, explanation) {
  if (!stale.length) return explanation;
  return { ...explanation, details: `${explanation.details}; ${describeStale(model, stale)}` };
}

// A text such as "moot-1 and moot-2 list moot-3 with stale tags".
function describeStale(model, stale) {
  const describe = ([member, claim, observers]) => {
    const verb = observers.length === 1 ? "lists" : "list";
    return `${allNames(model, model.named(observers))} ${verb} ${printable(member)} with ${claim.replace("-", " ")}`;
  };
  const listed = stale.slice(0, STALE_MAX).map(describe);
  if (stale.length > STALE_MAX) listed.push("…");
  return listed.join("; ");
}

// All running agents list the same members as alive, but that list is wrong, as it is just after a crash.
function explainSameView(model, state, now, running) {
  const summary = allOf(model, running, "have the same view");
  const details = describeView(model, state, running);
  const isListedAlive = (member) => isAlive(state.status(running[0], member));
  const isOut = (member) => [DOWN, PAUSED].includes(state.processes[member]);
  const late = model.members.find((member) => isOut(member) && isListedAlive(member));
  if (late === undefined) return { mark: "open", summary, details };
  const life = model.lifeAt(late, now);
  const change = life ? `${CHANGES[life.what] ?? "went down"} ${ago(now - life.at)}` : "has not started";
  return { mark: "open", summary, details: `${details} (${model.label(late)} ${change})` };
}

// A summary of what the running agents have in common. Of a remote pool, the page sees only a part.
function allOf(model, running, predicate) {
  const { length } = running;
  if (length === 1) return model.isRemote ? `The view of ${model.label(running[0])}` : "One member is responding";
  if (model.isRemote) return `${length} followed agents ${predicate}`;
  return `${length === 2 ? "Both" : `All ${length}`} members ${predicate}`;
}

// The view that these agents share, such as "4 alive, moot-2 suspect, moot-3 failed or left". They may differ in
// which members they suspect, and in why a member is not alive.
function describeView(model, state, running) {
  const alive = model.members.filter((member) => isAlive(state.status(running[0], member)));
  const byStatus = new Map();
  for (const member of model.members) {
    const codes = [FAILED, SUSPECT, LEAVING, LEFT].filter((code) => state.countsOf(member)[code]);
    const status = codes.map((code) => STATUSES[code]).join(" or ");
    if (status) byStatus.set(status, [...(byStatus.get(status) ?? []), member]);
  }
  const others = [...byStatus].map(([status, members]) => `${allNames(model, members)} ${status}`);
  return [`${alive.length} alive`, ...others].join(", ");
}

// Whether each pool consists of the running agents on one side of a partition.
function areSides(model, state, pools) {
  const sides = model.sides(state).map((side) => side.filter((agent) => state.observes(agent)));
  const isSide = (pool) =>
    sides.some((side) => side.length === pool.length && side.every((agent) => pool.includes(agent)));
  return pools.every(isSide);
}

// Whether no pool lists a member of another.
function areSeparate(state, pools) {
  const lists = (pool, other) => other.some((member) => state.status(pool[0], member) !== NONE);
  return pools.every((pool) => pools.every((other) => other === pool || !lists(pool, other)));
}

function explainSeparate(model, state, pools) {
  const { offer, fault } = joinAll(model, state, pools);
  const cause = fault && `"${shortText(model, fault.display)}" keeps them apart`;
  if (pools[0].length === 1) {
    const details = cause ?? "none lists another";
    return { mark: "open", summary: `${pools.length} separate members`, details, offer };
  }
  const members = pools.toSorted(([a], [b]) => a - b).map((pool) => ranges(model, pool));
  const details = `${members.join(" | ")}: ${cause ?? "they do not list each other"}`;
  return { mark: "open", summary: `${pools.length} separate pools`, details, offer };
}

// Offers a join of an agent that every other pool can reach. If there is none, offers to end a `fault` in the way.
function joinAll(model, state, pools) {
  const blocker = joinBlocker(model, state);
  for (const pool of pools) {
    const others = pools.filter((other) => other !== pool);
    for (const target of pool) {
      const reaches = (agent) => !blocker(agent, target);
      if (others.every((other) => other.some(reaches))) {
        const joining = others.map((other) => other.find(reaches));
        return { offer: { label: "Join all", ...joinOf(model, joining, target) } };
      }
    }
  }
  const [[target], ...others] = pools;
  const [agent] = others.find((pool) => pool.every((other) => blocker(other, target)));
  const fault = blocker(agent, target);
  return { offer: repairOf(fault), fault };
}

function explainSplit(model, state, pools) {
  const sides = pools.toSorted(([a], [b]) => a - b).map((pool) => ranges(model, pool));
  const other = pools.length === 2 ? "the other" : "the others";
  const across = (pool) => pools.filter((each) => each !== pool).flatMap((each) => statusesOf(state, pool, each));
  const codes = new Set(pools.flatMap(across));
  const statuses = [FAILED, LEAVING, LEFT, NONE].filter((code) => codes.has(code));
  const words = statuses.map(statusText).join(" or ");
  const details = `${sides.join(" | ")}: each side lists ${other} as ${words}`;
  return { mark: "bad", summary: `Split into ${pools.length} pools`, details };
}

function statusesOf(state, observers, members) {
  return [...new Set(observers.flatMap((observer) => members.map((member) => state.status(observer, member))))];
}

// Explain different views by something that has just happened. Returns null if there is no such reason.
function explainSpreading(model, state, now, running) {
  const newcomer = running.find((agent) => !state.views[agent] && now - model.lifeAt(agent, now).at < FRESH);
  if (newcomer !== undefined) {
    const summary = `${model.label(newcomer)} has just started`;
    return { mark: "open", summary, details: "it lists no members yet" };
  }
  const knowing = ({ subject, code }) => state.countsOf(subject)[code];
  const others = ({ subject }) => sum(state.countsOf(subject));
  const isSpreading = (item) => now - item.at < FRESH && knowing(item) > 0 && knowing(item) < others(item);
  const news = model.news.last(now, isSpreading);
  if (!news) return null;
  const change = listing(news.code, model.label(news.subject), knowing(news));
  const details = `${knowing(news)} of ${others(news)} other members ${change}`;
  return { mark: "open", summary: "News is spreading", details };
}

function explainDisagreement(model, now, byView) {
  const listed = byView.slice(0, VIEWS_MAX).map((observers) => allNames(model, observers));
  if (byView.length > VIEWS_MAX) listed.push("…");
  const fault = lastEndedFault(model, now);
  const ended = fault ? ` (${shortText(model, fault.display)} ended ${ago(now - fault.ended)})` : "";
  const details = `${byView.length} different views: ${listed.join(" | ")}${ended}`;
  return { mark: "bad", summary: "The members disagree", details };
}

// The fault that has ended last, unless the members have agreed since then.
function lastEndedFault(model, now) {
  const [fault] = model.faults.filter(({ ended }) => ended <= now).sort((a, b) => b.ended - a.ended);
  if (!fault || model.notes.agreementAt(fault.ended).pools === 1) return null;
  return model.notes.agreements.some(({ at, pools }) => pools === 1 && fault.ended < at && at <= now) ? null : fault;
}
