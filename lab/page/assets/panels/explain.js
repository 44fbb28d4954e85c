// Explains the state of one member at a given time. Pure functions of the model.
import { joinAny, joinFor, removalOf, repairOf } from "moot/input/actions.js";
import { isPartition } from "moot/model/faults.js";
import { FRESH } from "moot/model/news.js";
import {
  ALIVE,
  DOWN,
  FAILED,
  LEAVING,
  LEFT,
  NONE,
  RUNNING,
  PAUSED,
  STATUSES,
  SUSPECT,
  UNKNOWN,
  sum,
} from "moot/model/state.js";
import { SITUATIONS } from "moot/tables.js";
import { ago, allNames, duration } from "moot/format.js";

const RECENT = 60; // seconds
const NOT_ALIVE = [FAILED, LEFT, LEAVING, SUSPECT, NONE];
const NO_OTHER_VIEW = "No other member with a member list is running.";
const BACK_UP_FIRST =
  "If this is a Nomad or Consul server, starting or removing it can lose data, so first back up each server, " +
  "as `moot why` describes.";

// Explain one member in `sentences`. `offers` are buttons that run an operation or select another member, and
// `faults` are the active faults that name the member.
export function explainMember(model, state, member, now) {
  const name = model.selector([member]);
  const counts = state.countsOf(member);
  const process = state.processes[member];
  const others = sum(counts);
  const life = model.lifeAt(member, now);
  const about = { model, state, member, name, now, counts, others, life };
  const namesMember = ({ display }) => model.named(display.names).includes(member);
  const faults = state.faults.filter((fault) => !isPartition(fault) && namesMember(fault));
  let found;
  if (process === UNKNOWN) found = explainUnknown(about);
  else if (!life) found = { sentences: ["It has not been started."], offers: [startOf(name, "Start")] };
  else if (!model.observers.length) found = explainProcess(about, process);
  else if (process === DOWN) found = explainEnded(about);
  else if (process === PAUSED) found = explainPaused(about);
  else if (counts[FAILED] || counts[SUSPECT]) found = explainAccused(about, faults);
  else found = explainRunning(about);
  return { ...found, faults };
}

function startOf(name, label = "Start again") {
  return { label, operation: `start ${name}` };
}

// A member that the cluster did not start, or a remote agent whose responses the page does not get.
function explainUnknown({ model, state, member, now, counts, others, life }) {
  const sentences = ["Its own view is unknown."];
  if (life?.what === "ended") sentences.unshift(`This page lost contact with it ${ago(now - life.at)}.`);
  if (others) sentences.push(`${describeStatuses(model, state, member)}.`);
  if (model.isRemote && others && counts[FAILED] === others) sentences.push(adviceFor(model, "failed"));
  return { sentences, offers: [] };
}

// Without any views, only the state of the process is known.
function explainProcess({ name, now, life }, process) {
  if (process === RUNNING) return { sentences: ["It is running."], offers: [] };
  const [change, label, verb] = process === DOWN ? ["ended", "Start again", "start"] : ["paused", "Resume", "resume"];
  const offers = [{ label, operation: `${verb} ${name}` }];
  return { sentences: [`Its process ${change} ${ago(now - life.at)}.`], offers };
}

function explainEnded({ model, state, member, name, now, counts, life }) {
  const start = startOf(name);
  const when = ago(now - life.at);
  const sentences = [`Its process was killed ${when}.`];
  if (life.what === "left") sentences[0] = `It left the pool, and its process ended ${when}.`;
  else if (life.what === "ended") sentences[0] = `Its process exited ${when}.`;

  const isFailure = (item) => item.subject === member && item.code === FAILED && item.at >= life.at;
  const failure = model.news.last(now, isFailure);
  if (failure) {
    const known = failure.receipts.filter((receipt) => receipt.at <= now);
    const noticed = `${model.label(known[0].observer)} noticed after ${duration(failure.at - life.at)}`;
    const spread = `${duration(known.at(-1).at - failure.at)} later, ${known.length} members knew`;
    sentences.push(known.length > 1 ? `${noticed}; ${spread}.` : `${noticed}.`);
  }

  const unaware = counts[ALIVE] + counts[SUSPECT];
  if (counts[LEFT] || counts[LEAVING]) {
    sentences.push(`${describeStatuses(model, state, member)}.`);
    return { sentences, offers: [start, { label: "Prune", ...removalOf(model, "prune", [member]) }] };
  }
  // a client that only sends heartbeats cannot be marked as left
  if (unaware || (counts[FAILED] && model.heartbeatClients.has(member))) {
    sentences.push(`${describeStatuses(model, state, member)}.`);
  } else if (counts[FAILED]) {
    sentences.push(`${describeStatuses(model, state, member)}.`, adviceFor(model, "failed"));
    return { sentences, offers: [start, { label: "Force-leave", ...removalOf(model, "force-leave", [member]) }] };
  } else if (sum(counts)) sentences.push("The others do not list it.");
  return { sentences, offers: [start] };
}

function explainPaused({ model, state, member, name, now, others, life }) {
  const sentences = [`It was paused ${ago(now - life.at)}: its process exists, but is not running.`];
  if (others) sentences.push(`${describeStatuses(model, state, member)}.`);
  return { sentences, offers: [{ label: "Resume", operation: `resume ${name}` }] };
}

function explainAccused({ model, state, member, now, counts, others }, faults) {
  const isAccusing = (agent) =>
    agent !== member && state.processes[agent] === RUNNING && [SUSPECT, FAILED].includes(state.status(agent, member));
  const accusing = model.agents.filter(isAccusing);
  const sentences = [`It is running, but ${describeStatuses(model, state, member, NOT_ALIVE)}.`];

  const side = model.sides(state).find((agents) => agents.includes(member)) || [];
  if (accusing.every((agent) => !side.includes(agent))) {
    sentences.push(`A partition separates it from ${allNames(model, accusing)}.`);
    return { sentences, offers: [{ label: "Heal the partition", operation: "heal partition" }] };
  }

  const healed = model.faults.findLast((fault) => isPartition(fault) && fault.ended <= now);
  if (counts[FAILED] && healed && now - healed.ended < RECENT) {
    sentences.push(`The partition was healed ${ago(now - healed.ended)}.`);
    const join = joinAny(model, state, member, accusing);
    if (join.fault) sentences.push(join.hint);
    return { sentences, offers: [joinOrRepair(join)] };
  }

  const suspicion = model.news.last(now, (item) => item.subject === member && item.code === SUSPECT);
  const accuser = suspicion?.accuser;
  const accused = accusedBy(model, state, accuser, now).filter((other) => other !== member);
  if (accused.length && accuser !== member) {
    const label = model.label(accuser);
    sentences.push(`${label} accused this member as well as ${allNames(model, accused)}.`);
    sentences.push(`${label} is ${SITUATIONS.accusing.state}. ${SITUATIONS.accusing.advice}`);
    return { sentences, offers: [{ label: `Look at ${label}`, member: accuser }] };
  }

  const refuted = refutations(model, member, now);
  if (refuted.length > 1 && others > 1) {
    sentences.push(`It refuted ${refuted.length} suspicions in the last minute.`);
    sentences.push(SITUATIONS.refuting.advice);
  }
  return { sentences, offers: faults.slice(0, 1).map(repairOf) };
}

function explainRunning({ model, state, member, now, counts, others, life }) {
  const sentences = [];
  let join;
  const departed = counts[LEFT] + counts[LEAVING];
  if (life.what === "leaving") sentences.push("It was asked to leave, and is still running.");
  else if (departed) {
    sentences.push(`It is running, but ${describeStatuses(model, state, member, NOT_ALIVE)}.`);
    const news = model.news.last(now, (item) => item.subject === member && item.code === LEFT);
    const listsAsLeft = (agent) => state.processes[agent] === RUNNING && state.status(agent, member) === LEFT;
    const targets = model.agents.filter(listsAsLeft);
    if (targets.length && now - news?.last > FRESH) {
      join = joinAny(model, state, member, targets);
      if (!join.fault) sentences.push(adviceFor(model, "split"));
    }
  } else if (!others) {
    sentences.push(model.isRemote ? "It responds. This page has no other view." : NO_OTHER_VIEW);
  } else if (counts[ALIVE] < others) {
    if (counts[NONE] === others && !model.isRemote) {
      sentences.push("It is running, but no other member lists it.");
    } else sentences.push(`It is running, but ${describeStatuses(model, state, member, NOT_ALIVE)}.`);
    if (!state.viewless[member]) join = joinFor(model, state, [member]);
  } else if (model.heartbeatClients.has(member)) sentences.push("It is running, and its servers list it as alive.");
  else if (model.isRemote) sentences.push(`It responds, and ${describeStatuses(model, state, member)}.`);
  else if (others === 1) sentences.push("It is running, and the other member lists it as alive.");
  else sentences.push(`It is running, and all ${others} others list it as alive.`);
  if (join?.fault) sentences.push(join.hint);

  const refuted = refutations(model, member, now).at(-1);
  const isReturn = ({ subject, before, code }) => subject === member && before === LEAVING && code === ALIVE;
  const stayed = model.news.between(Math.max(life.at, now - RECENT), now).findLast(isReturn);
  if (stayed && !(refuted?.at > stayed.at + FRESH)) {
    sentences.push(`It is ${SITUATIONS.forced.state}. ${adviceFor(model, "forced")}`);
  } else if (refuted) sentences.push(`It refuted a suspicion ${ago(now - refuted.at)}.`);
  return { sentences, offers: join ? [joinOrRepair(join)] : [] };
}

function joinOrRepair(join) {
  return join.fault ? repairOf(join.fault) : { label: "Join now", ...join };
}

// How the other running agents list a member, such as "a and b list it as failed; c does not list it".
function describeStatuses(model, state, member, codes = [...NOT_ALIVE, ALIVE]) {
  const others = model.agents.filter((agent) => agent !== member && state.observes(agent));
  const byStatus = Map.groupBy(others, (agent) => state.status(agent, member));
  const describe = (code) => {
    const agents = byStatus.get(code);
    const [lists, does] = agents.length === 1 ? ["lists", "does"] : ["list", "do"];
    return `${allNames(model, agents)} ${code === NONE ? `${does} not list it` : `${lists} it as ${STATUSES[code]}`}`;
  };
  return codes.filter((code) => byStatus.has(code)).map(describe).join("; ");
}

// The processes and programs of remote agents are unknown, so advice that cannot be undone says what to do first.
function adviceFor(model, situation) {
  const { advice, caution } = SITUATIONS[situation];
  return model.isRemote ? `${BACK_UP_FIRST} ${advice} ${caution}` : advice;
}

function refutations(model, member, now) {
  const isRecent = ({ subject, at }) => subject === member && at <= now && now - at < RECENT;
  return model.news.refutations.filter(isRecent);
}

// Running members that one agent reported as suspect within the last minute.
function accusedBy(model, state, accuser, now) {
  const isReport = (item) =>
    item.code === SUSPECT && item.accuser === accuser && item.at <= now && now - item.at < RECENT;
  const accused = new Set(model.news.items.filter(isReport).map((item) => item.subject));
  return [...accused].filter((member) => state.processes[member] === RUNNING);
}
