// Explains the state of the pool, or of one member, at a given time. Pure functions of the model.
import { SITUATIONS } from "./situations.js";
import { ALIVE, DOWN, FAILED, LEAVING, LEFT, NONE, RUNNING, STATUSES, STOPPED, SUSPECT, sum } from "./state.js";
import { ago, allNames, describeChange, duration, printable, ranges } from "./format.js";

const FRESH = 4; // seconds during which news may still be spreading
const RECENT = 60; // seconds

// The status line: a mark ("good", "bad", or "open" while unsettled), a summary, details, and an optional remedy.
export function explainPool(model, state, now) {
  const groups = state.groups();
  const running = groups.flat();
  const names = (members) => allNames(model, members);
  if (!running.length) {
    return {
      mark: "bad",
      summary: "No agent is running",
      details: "",
      offer: { label: "Start all", operation: "start all" },
    };
  }
  if (groups.length === 1) return explainAgreement(model, state, now, running);
  const sides = model.sides(state).map((side) => side.filter((agent) => state.processes[agent] === RUNNING));
  const isSide = (group) =>
    sides.some((side) => side.length === group.length && side.every((agent) => group.includes(agent)));
  const listed = groups.slice(0, 3).map(names).join(" | ") + (groups.length > 3 ? " | …" : "");
  if (sides.length > 1 && groups.every(isSide)) return explainSplit(model, state, groups);
  const newcomer = running.find((agent) => !state.views[agent] && now - model.lifeAt(agent, now).at < FRESH);
  if (newcomer !== undefined) {
    return {
      mark: "open",
      summary: `${model.label(newcomer)} has just started`,
      details: "and knows no members yet",
    };
  }
  const knowing = (item) => item.receipts.filter((receipt) => receipt.at <= now).length;
  const isSpreading = (item) => item.kind === "status" && now - item.at < FRESH && knowing(item) < item.of;
  const news = model.news.last(now, isSpreading);
  if (news) {
    const change = describeChange(news.code, 1, news.joined);
    return {
      mark: "open",
      summary: "News is spreading",
      details: `${model.label(news.subject)} ${change}: ${knowing(news)} of ${news.of} know`,
    };
  }
  // an agent does not learn of members that had failed or left before it joined
  const isUndisputed = (member) => {
    const seen = new Set(running.map((agent) => state.status(agent, member)));
    return seen.size === 1 || (seen.size === 2 && seen.has(NONE) && (seen.has(FAILED) || seen.has(LEFT)));
  };
  if (model.members.every(isUndisputed)) {
    const unknown = (agent) => model.members.filter((member) => state.status(agent, member) === NONE).length;
    const byKnowledge = running.toSorted((a, b) => unknown(a) - unknown(b));
    return explainAgreement(model, state, now, byKnowledge);
  }
  return { mark: "bad", summary: `${groups.length} groups disagree`, details: listed };
}

function explainSplit(model, state, groups) {
  const sides = groups.toSorted(([a], [b]) => a - b).map((group) => ranges(model, group));
  const other = groups.length === 2 ? "the other" : "the others";
  const isSure = model.members.every((member) => !state.countsOf(member)[SUSPECT]);
  const seen = isSure ? `each sees ${other} as failed` : `each suspects ${other}`;
  return { mark: "bad", summary: `Split into ${groups.length} pools`, details: `${sides.join(" | ")}: ${seen}` };
}

function explainAgreement(model, state, now, running) {
  const observer = running[0];
  const members = model.members;
  const seen = (code) => members.filter((member) => state.status(observer, member) === code);
  const rest = [FAILED, SUSPECT, LEAVING, LEFT].filter((code) => seen(code).length);
  const late = seen(ALIVE).filter((member) => [DOWN, STOPPED].includes(state.processes[member]));
  const summary =
    ["One agent is responding", "Both agents agree"][running.length - 1] || `All ${running.length} agents agree`;
  const details = [
    `${seen(ALIVE).length} alive`,
    ...rest.map((code) => `${allNames(model, seen(code))} ${STATUSES[code]}`),
  ].join(", ");
  if (!late.length) return { mark: "good", summary, details };
  const life = model.lifeAt(late[0], now);
  const change = { stopped: "was stopped", killed: "was killed", left: "left" }[life.what] || "went down";
  return {
    mark: "open",
    summary,
    details: `${details} (${model.label(late[0])} ${change} ${ago(now - life.at)})`,
  };
}

// Explain one member in sentences. `offers` are buttons that run an operation or select another member.
export function explainMember(model, state, member, now) {
  const name = model.selector([member]);
  const counts = state.countsOf(member);
  const process = state.processes[member];
  const others = sum(counts);
  const life = model.lifeAt(member, now);
  const about = { model, state, member, name, now, counts, others, life };
  const faults = state.faults.filter((fault) => !fault.startsWith("partition") && model.namedIn(fault).has(member));
  let found;
  if (!life)
    found = {
      sentences: [`${counts[ALIVE]} of ${others} agents see it alive. Its own view is unknown.`],
      offers: [],
    };
  else if (process === DOWN) found = explainEnded(about);
  else if (process === STOPPED) found = explainStopped(about);
  else if (counts[FAILED] || counts[SUSPECT]) found = explainAccused(about, faults);
  else found = explainRunning(about);
  for (const fault of faults) found.sentences.push(`Active fault: \`${printable(fault)}\`.`);
  return found;
}

function explainEnded({ model, member, name, now, counts, life }) {
  const start = { label: "Start again", operation: `start ${name}` };
  const when = ago(now - life.at);
  const sentences = [`Its process was killed ${when}, without leaving the pool.`];
  if (model.isRemote) sentences[0] = `This page cannot reach it. It last responded ${when}.`;
  else if (life.what === "left") sentences[0] = `It left the pool, and its process ended ${when}.`;
  else if (life.what === "ended") sentences[0] = `Its process exited on its own ${when}, without leaving the pool.`;

  const isFailure = (item) => item.subject === member && item.code === FAILED && item.at >= life.at;
  const failure = model.news.last(now, isFailure);
  if (failure) {
    const known = failure.receipts.filter((receipt) => receipt.at <= now);
    const noticed = `${model.label(known[0].observer)} noticed after ${duration(failure.at - life.at)}`;
    const spread = `all ${known.length} knew ${duration(known.at(-1).at - failure.at)} later`;
    sentences.push(known.length > 1 ? `${noticed}; ${spread}.` : `${noticed}.`);
  }

  const unaware = counts[ALIVE] + counts[SUSPECT];
  if (counts[LEFT] || counts[LEAVING]) {
    sentences.push("The others remember it for a while, so that late news cannot revive it.");
    return { sentences, offers: [start, { label: "Prune", operation: `prune ${name}` }] };
  }
  if (unaware) {
    const members = unaware === 1 ? "One member does" : `${unaware} members do`;
    sentences.push(`${members} not know yet. Detection takes time: members ping their peers one at a time.`);
  } else if (counts[FAILED]) {
    sentences.push(SITUATIONS.failed.advice);
    return { sentences, offers: [start, { label: "Force-leave", operation: `force-leave ${name}` }] };
  } else sentences.push("The others do not list it.");
  return { sentences, offers: [start] };
}

function explainStopped({ name, now, counts, life }) {
  const sentences = [`It was stopped ${ago(now - life.at)}: its process exists, but is not running.`];
  if (counts[FAILED]) {
    sentences.push("To the others this looks like a crash. Once resumed, it will refute the failure.");
  } else if (counts[SUSPECT]) {
    sentences.push("It does not answer pings, so the others suspect it.");
  } else sentences.push("The others have not noticed yet. They soon will, because it does not answer pings.");
  return { sentences, offers: [{ label: "Resume", operation: `cont ${name}` }] };
}

function explainAccused({ model, state, member, name, now, counts, others }, faults) {
  const isAccusing = (agent) =>
    agent !== member && state.processes[agent] === RUNNING && [SUSPECT, FAILED].includes(state.status(agent, member));
  const accusing = model.agents.filter(isAccusing);
  const see = accusing.length === 1 ? "sees" : "see";
  const sentences = [
    `It is running, but ${allNames(model, accusing)} ${see} it as ${counts[FAILED] ? "failed" : "suspect"}.`,
  ];

  const side = model.sides(state).find((agents) => agents.includes(member)) || [];
  if (accusing.every((agent) => !side.includes(agent))) {
    sentences.push("A partition separates them: neither pings nor refutations get through.");
    sentences.push("Once it is healed, the sides reconnect.");
    return { sentences, offers: [{ label: "Heal the partition", operation: "heal partition" }] };
  }

  const healed = model.faults.findLast((fault) => fault.operation.startsWith("partition") && fault.ended <= now);
  if (counts[FAILED] && healed && now - healed.ended < RECENT) {
    sentences.push(
      `The partition was healed ${ago(now - healed.ended)}. The others retry failed members periodically.`,
    );
    const join = `join ${name} ${model.selector(accusing.slice(0, 1))}`;
    return { sentences, offers: [{ label: "Join now", operation: join }] };
  }

  const suspicion = model.news.last(now, (item) => item.subject === member && item.code === SUSPECT);
  const accuser = suspicion?.accuser;
  const accused = accusedBy(model, state, accuser, now).filter((other) => other !== member);
  if (accused.length && accuser !== member) {
    const label = model.label(accuser);
    sentences.push(`${label} accused this member as well as ${allNames(model, accused)}.`);
    sentences.push(`${label} ${explain("accusing")}`);
    return { sentences, offers: [{ label: `Look at ${label}`, member: accuser }] };
  }

  const refuted = refutations(model, member, now);
  if (refuted.length > 1 && others > 1) {
    sentences.push(`It refuted ${refuted.length} suspicions in the last minute.`);
    sentences.push(SITUATIONS.refuting.advice);
  } else sentences.push("It will refute this as soon as it receives the news.");
  return { sentences, offers: faults.slice(0, 1).map((fault) => ({ label: "Clear the fault", clear: fault })) };
}

function explainRunning({ model, state, member, name, now, counts, others, life }) {
  const sentences = [];
  const offers = [];
  const gone = counts[LEFT] + counts[LEAVING];
  if (life.what === "leaving") sentences.push("It is leaving: it notifies the others, and then its process ends.");
  else if (gone) {
    sentences.push(`It is running, but ${gone} of ${others} others see it as left.`);
    const news = model.news.last(now, (item) => item.subject === member && item.code === LEFT);
    const seesLeft = (agent) => state.processes[agent] === RUNNING && state.status(agent, member) === LEFT;
    const other = model.agents.filter(seesLeft).slice(0, 1);
    if (other.length && now - news?.last > FRESH) {
      sentences.push(SITUATIONS.split.advice);
      offers.push({ label: "Join now", operation: `join ${name} ${model.selector(other)}` });
    } else sentences.push("It will refute this as soon as it receives the news.");
  } else if (!others) sentences.push("No other member is running.");
  else if (counts[ALIVE] < others)
    sentences.push(`It is running, and ${counts[ALIVE]} of ${others} others see it alive so far.`);
  else if (others === 1) sentences.push("It is running, and the other member sees it alive.");
  else sentences.push(`It is running, and all ${others} others see it alive.`);

  const refuted = refutations(model, member, now).at(-1);
  if (!refuted) return { sentences, offers };
  const isForced = ({ at, operation }) =>
    at <= now && now - at < RECENT && operation.startsWith(`force-leave ${name}`);
  if (model.commands.some(isForced)) {
    sentences.push(`It ${explain("forced")}`);
  } else sentences.push(`It refuted a suspicion ${ago(now - refuted.at)}.`);
  return { sentences, offers };
}

// The same sentences as those of `moot why`, without the subject.
function explain(situation) {
  return `is ${SITUATIONS[situation].state}. ${SITUATIONS[situation].advice}`;
}

function refutations(model, member, now) {
  const isRecent = ({ kind, agent, at }) => kind === "refuted" && agent === member && at <= now && now - at < RECENT;
  return model.news.items.filter(isRecent);
}

// Running members that one agent reported as suspect within the last minute.
function accusedBy(model, state, accuser, now) {
  const isReport = (item) =>
    item.code === SUSPECT && item.accuser === accuser && item.at <= now && now - item.at < RECENT;
  const accused = new Set(model.news.items.filter(isReport).map((item) => item.subject));
  return [...accused].filter((member) => state.processes[member] === RUNNING);
}
