// Finds the operation that can have caused each change of a view. Being the latest operation is not enough: it must
// concern the right members, and be able to lead to the new status. Causes and triggers are those of triggers.js.
import { FRESH } from "moot/model/news.js";
import { ALIVE, FAILED, LEAVING, LEFT, NONE, SUSPECT, lastBefore } from "moot/model/state.js";
import { ROUNDING } from "moot/model/triggers.js";

const AFTERMATH = 60; // seconds for which something that is over can still change views
const OUTAGES = ["paused", "leaving", "left", "killed", "ended"];
const RETURNS = ["started", "resumed"];

export class CauseFinder {
  constructor(model, triggers) {
    this.model = model;
    this.triggers = triggers;
    this.agentsOf = Map.groupBy(model.agents, (agent) => model.memberOf[agent]); // by member
    this.latest = model.names.map(() => []); // by observer and subject: the last change, with its cause
    this.accusations = []; // by subject: the last time that any observer suspected it or saw it fail, with the cause
  }

  // The cause of a change or a refutation, or undefined. Call this in time order.
  find(change) {
    if (change.kind === "event") return this.ofEvent(change) ?? this.ofForgery(change);
    if (change.kind === "refuted") return this.ofRefutation(change) ?? this.ofForgery(change);
    const { at, observer, subject, code } = change;
    const previous = this.lastChange(observer, subject, at);
    let cause;
    if (code === ALIVE) cause = previous ? this.ofReturn(change, previous) : this.ofDiscovery(change);
    else if (code === NONE) cause = this.ofRemoval(change, previous);
    else if (code === LEAVING || code === LEFT) cause = this.ofDeparture(change, previous);
    else cause = this.ofAccusation(change, previous);
    cause ??= this.ofForgery(change);
    const aliveAt = code === ALIVE ? at : (previous?.aliveAt ?? -Infinity);
    this.latest[observer][subject] = { at, code, cause, aliveAt };
    if (code === SUSPECT || code === FAILED) this.accusations[subject] = { at, cause };
    return cause;
  }

  // A member is suspected, or has failed.
  ofAccusation({ at, observer, subject, accuser, sender }, previous) {
    // A drop lets every probe pass, so it starts no accusation.
    const faults = this.triggers.faults.filter(({ fault }) => fault.operation.verb !== "drop");
    const active = faults.filter(({ start, end }) => start.at <= at && at < end.at);
    // An outage or a partition is enough by itself, so a second one changes nothing.
    const partitions = active.filter((fault) => fault.isPartition && fault.isBetween(observer, subject));
    const life = this.lifeAt(subject, at);
    const certain = earliest([OUTAGES.includes(life?.what) && life, ...partitions.map(({ start }) => start)]);
    if (certain) return certain;

    const heard = sender === null ? undefined : this.lastChange(sender, subject, at);
    const passedOn = [previous, heard].find((last) => last?.cause && [SUSPECT, FAILED].includes(last.code));
    if (passedOn) return passedOn.cause;

    const recent = faults.filter(({ end }) => end.at <= at && at < end.at + AFTERMATH);
    const starts = (faults, test) => faults.filter(test).map(({ start }) => start);
    const isOnLink = (fault) => fault.isBetween(accuser ?? observer, subject);
    const pause = this.pastOutage(accuser ?? observer, at);
    return (
      latest(starts(active, isOnLink)) ??
      latest([...starts(recent, isOnLink), this.pastOutage(subject, at), pause?.what === "paused" && pause]) ??
      latest(starts([...active, ...recent], (fault) => fault.affects(subject)))
    );
  }

  // A member is leaving, or has left.
  ofDeparture(change, previous) {
    const { at, subject, sender } = change;
    const lives = this.triggers.lives[subject];
    const index = lastBefore(lives, at);
    if (previous?.code === LEAVING && previous.cause) {
      // a member that is leaving has left once it stops responding
      const hasStopped = OUTAGES.includes(lives[index]?.what) && lives[index].at >= previous.cause.began;
      return hasStopped ? lives[index].cause : previous.cause;
    }
    const leave = [lives[index], this.pastOutage(subject, at)].find((life) => /^(leaving|left)$/.test(life?.what));
    const heard = sender === null ? undefined : this.lastChange(sender, subject, at);
    const exit = lives[index + 1]; // a request that bypassed the cluster, or a signal, makes an agent leave and exit
    return (
      latest([leave, ...this.removals(change, previous)]) ??
      ([LEAVING, LEFT].includes(heard?.code) ? heard.cause : undefined) ??
      latest([["ended", "left"].includes(exit?.what) && exit.at - at < AFTERMATH && exit])
    );
  }

  // A member is no longer listed: it was pruned or reaped, or its program does not list members that are gone.
  ofRemoval(change, previous) {
    const prune = latest(this.removals(change, previous).filter(({ cause }) => cause.operation.verb === "prune"));
    if (prune) return prune;
    if (previous && previous.code !== ALIVE) return previous.cause;
    return this.ofAccusation(change, previous);
  }

  // A member is alive again. Unless something has repaired the pool, the member has refuted the previous change.
  ofReturn(change, previous) {
    const { at, observer, subject } = change;
    const lives = this.triggers.lives[subject];
    const outage = lives.findLastIndex((life) => life.at <= at && life.cause === previous.cause);
    const endsOfCause = [
      outage >= 0 && lives.slice(outage).find((life) => RETURNS.includes(life.what) && life.at <= at),
      ...this.triggers.faults.map(({ start, end }) => start.cause === previous.cause && end.at <= at && end),
    ];
    const ownLife = this.lifeAt(observer, at);
    const repairs = [
      ...this.returnsOf(subject, at),
      ownLife?.what === "resumed" && ownLife.at > previous.at && ownLife,
      ...this.connections(change),
    ];
    const since = Math.max(previous.at - FRESH, previous.cause?.began ?? 0);
    return latest([...endsOfCause, ...repairs.filter((repair) => repair.at > since)]) ?? previous.cause;
  }

  // An observer lists a member for the first time.
  ofDiscovery(change) {
    const { at, observer, subject, sender } = change;
    const sendersLife = sender !== null && this.lifeAt(sender, at); // a new agent can connect two pools
    const triggers = [
      sendersLife?.what === "started" && sendersLife,
      ...this.returnsOf(subject, at),
      ...this.returnsOf(observer, at),
      ...this.connections(change),
    ];
    return latest(triggers.filter((trigger) => at - trigger.at < AFTERMATH));
  }

  ofRefutation({ at, subject }) {
    const triggers = [this.accusations[subject], ...this.returnsOf(subject, at)];
    return latest(triggers.filter((trigger) => at - trigger?.at < AFTERMATH));
  }

  ofEvent({ at, name, payload = "" }) {
    const sends = ({ began, operation }) =>
      began <= at + ROUNDING && operation.name === name && (operation.payload ?? "") === payload;
    return this.triggers.withVerbs("event").findLast(sends);
  }

  // A flood contains forged messages of every kind.
  ofForgery({ at }) {
    const isFlood = ({ fault, start, end }) =>
      fault.operation.verb === "flood" && start.at <= at && at < end.at + AFTERMATH;
    return this.triggers.faults.findLast(isFlood)?.start.cause;
  }

  // The ends of faults between an observer and a subject, and recent joins.
  connections({ at, observer, subject }) {
    const healed = this.triggers.faults.filter((fault) => fault.end.at <= at && fault.isBetween(observer, subject));
    const joins = this.triggers.joins.filter((join) => join.began <= at + ROUNDING && at < join.at + AFTERMATH);
    return [...healed.map(({ end }) => end), ...joins.map(asTrigger)];
  }

  // The force-leaves and prunes of a subject, except old ones that it has refuted.
  removals({ at, subject }, previous) {
    const canApply = (command) =>
      command.began <= at + ROUNDING && (at - command.at < FRESH || command.began > (previous?.aliveAt ?? 0));
    return (this.triggers.removals.get(subject) ?? []).filter(canApply).map(asTrigger);
  }

  // The last change of a subject in the view of an observer's current process.
  lastChange(observer, subject, at) {
    const change = this.latest[observer][subject];
    const isRestart = (life) => life.what === "started" && change.at < life.at && life.at <= at;
    return change && !this.triggers.lives[observer].some(isRestart) ? change : undefined;
  }

  lifeAt(agent, at) {
    const lives = this.triggers.lives[agent];
    return lives[lastBefore(lives, at)];
  }

  // When each running agent with this member's name last started or resumed.
  returnsOf(member, at) {
    const lives = (this.agentsOf.get(member) ?? [member]).map((agent) => this.lifeAt(agent, at));
    return lives.filter((life) => RETURNS.includes(life?.what));
  }

  // The outage from which an agent has recently returned, if any.
  pastOutage(agent, at) {
    const lives = this.triggers.lives[agent];
    const index = lastBefore(lives, at);
    const isBack = index > 0 && RETURNS.includes(lives[index].what) && at - lives[index].at < AFTERMATH;
    return isBack ? lives[index - 1] : undefined;
  }
}

function asTrigger(command) {
  return { at: command.began, cause: command };
}

// The cause of the latest trigger, or undefined. Entries that are false or undefined are ignored.
function latest(triggers) {
  return triggers.filter(Boolean).reduce((best, next) => (best?.at > next.at ? best : next), undefined)?.cause;
}

function earliest(triggers) {
  return triggers.filter(Boolean).reduce((best, next) => (best?.at <= next.at ? best : next), undefined)?.cause;
}
