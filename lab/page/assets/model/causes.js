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
    this.departures = model.names.map(() => new Map()); // by subject and observer: when it was last seen as left
    this.lastLeaderChange = null; // with its cause
  }

  // The cause of a change or a refutation, or undefined. Call this in time order.
  find(change) {
    if (change.kind === "leader") return this.ofLeader(change);
    if (change.kind === "value") return latest(this.recent(change.at));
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
    if (code === LEFT) this.departures[subject].set(observer, at);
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
      latest([["ended", "left"].includes(exit?.what) && exit.at - at < AFTERMATH && exit]) ??
      this.ofLateDeparture(change)
    );
  }

  // A recent heal or join has brought news of a departure from a view that was cut off.
  ofLateDeparture({ at, subject, observer }) {
    const repairs = [...this.departures[subject]].flatMap(([other, since]) =>
      this.connections({ at, observer, subject: other === observer ? subject : other }).filter(
        (repair) => repair.at > since && at - repair.at < AFTERMATH,
      ),
    );
    return latest(repairs);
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

  // Nothing is known about a program's elections. A leader ends because of its outage, or else because of the latest
  // operation. The next one belongs to the same failover, unless a process or a fault has changed in between.
  ofLeader({ at, subject }) {
    const previous = this.lastLeaderChange;
    let cause;
    if (previous && previous.subject === undefined) {
      const since = this.disturbances().filter((trigger) => previous.at < trigger.at && trigger.at <= at);
      cause = latest(since.filter(({ what }) => what !== "ended")) ?? previous.cause;
    } else {
      const life = previous && this.lifeAt(previous.subject, at);
      const hasExited = life?.what === "ended"; // as some programs do after their removal
      const removals = hasExited ? this.removals({ at, subject: previous.subject }, { aliveAt: at }) : [];
      cause = latest(removals) ?? (OUTAGES.includes(life?.what) ? life.cause : latest(this.recent(at)));
    }
    this.lastLeaderChange = { at, subject, cause };
    return cause;
  }

  // All changes of processes and faults.
  disturbances() {
    const { faults, lives } = this.triggers;
    return [...lives.flat(), ...faults.flatMap(({ start, end }) => [start, end])];
  }

  // The disturbances and the successful commands shortly before a time.
  recent(at) {
    const commands = this.triggers.commands.filter(({ error }) => !error).map(asTrigger);
    return [...this.disturbances(), ...commands].filter((trigger) => trigger.at <= at && at - trigger.at < AFTERMATH);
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
