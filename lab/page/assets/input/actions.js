// Actions: each button and shortcut key runs an operation, as a step of a scenario does.
import { isPartition, joinBlocker } from "moot/model/faults.js";
import { DOWN, NONE, RUNNING, PAUSED, isAlive } from "moot/model/state.js";
import { allNames, areNumbered, ranges, shortText } from "moot/format.js";

// #3 stands for the third agent. `size` is how many the operation needs. With `mustRun`, the last must be running.
const QUESTIONS = [
  { question: "a member crashes", operation: "kill #3", size: 3, mustRun: true },
  { question: "a member hangs", operation: "pause #2", size: 2, mustRun: true },
  { question: "the network splits", operation: "partition #1,#2", size: 2 },
  { question: "a link loses packets", operation: "loss 40% #4", size: 4, mustRun: true },
  { question: "a new member joins", operation: "add 1", size: 1 },
];

// The questions whose operations would have an effect now.
export function questionsFor(model) {
  const { agents, now } = model;
  const isPossible = ({ size, mustRun }) => (mustRun ? now.processes[size - 1] === RUNNING : size <= agents.length);
  const itemFor = (agent) => (areNumbered(model, [agent]) ? ranges(model, [agent]) : model.selector([agent]));
  const fill = (operation) => operation.replace(/#(\d)/g, (_, number) => itemFor(agents[Number(number) - 1]));
  return QUESTIONS.filter(isPossible).map(({ question, operation }) => ({ question, operation: fill(operation) }));
}

// The last value other than 0 that an operation with this verb had in a field, or undefined.
function lastUsed(model, verb, field) {
  return model.commands.findLast(({ operation }) => operation.verb === verb && operation[field])?.operation[field];
}

// Remove the noise of floating-point arithmetic, as in 0.07 * 100.
function rounded(number) {
  return Number(number.toFixed(6));
}

// The actions for the selected agents. Each acts on those to which it applies. `key` is a letter of `label`.
export function actionsFor(model, selected) {
  const that = (...processes) => selected.filter((agent) => processes.includes(model.now.processes[agent]));
  const [running, paused, down, own] = [that(RUNNING), that(PAUSED), that(DOWN), that(RUNNING, PAUSED, DOWN)];
  const staying = running.filter((agent) => model.lives[agent].at(-1).what !== "leaving");
  const on = (agents, verb, suffix = "") => ({
    operation: `${verb} ${model.selector(agents)}${suffix}`,
    enabled: agents.length > 0,
    hint: "It applies to none of the selected members.",
  });
  const percent = rounded(100 * (lastUsed(model, "loss", "share") ?? 0.3));
  const milliseconds = rounded(1000 * (lastUsed(model, "slow", "delay") ?? 0.5));
  return [
    { key: "k", label: "Kill", ...on(that(RUNNING, PAUSED), "kill") },
    paused.length
      ? { key: "s", label: "Resume", ...on(paused, "resume") }
      : { key: "s", label: "Pause", ...on(running, "pause") },
    { key: "p", label: "Split off", ...on(selected.length < model.agents.length ? own : [], "partition") },
    { key: "o", label: `Loss ${percent}%`, ...on(own, `loss ${percent}%`) },
    { key: "w", label: "Slow", ...on(own, "slow", ` ${milliseconds}ms`) },
    down.length
      ? { key: "r", label: "Start", ...on(down, "start") }
      : { key: "r", label: "Restart", ...on(own, "restart") },
    { key: "j", label: "Join", isFirstRequest: true, ...joinFor(model, model.now, selected) },
    { key: "l", label: "Leave", ...on(staying, "leave") },
    { key: "f", label: "Force-leave", ...removalOf(model, "force-leave", selected) },
    { key: "n", label: "Prune", ...removalOf(model, "prune", selected) },
  ];
}

// A single running agent joins the largest pool that it is not connected to. Several join the last one.
export function joinFor(model, state, selected) {
  const running = selected.filter((agent) => state.processes[agent] === RUNNING);
  if (!running.length) return { operation: "join", enabled: false, hint: "Only a running member can join." };
  if (running.length > 1) return joinOf(model, running.slice(0, -1), running.at(-1));
  const [agent] = running;
  const isApart = (other) => !isAlive(state.status(agent, other)) || !isAlive(state.status(other, agent));
  const apart = state.observersByView().flat().filter((other) => other !== agent && isApart(other));
  if (!apart.length) {
    return { operation: "join", enabled: false, hint: "It is already in one pool with all running members." };
  }
  return joinAny(model, state, agent, apart);
}

// A join of the first of `targets` that the agent can reach. If there is none, `fault` is one that is in the way.
export function joinAny(model, state, agent, targets) {
  const blocker = joinBlocker(model, state);
  const target = targets.find((other) => !blocker(agent, other));
  if (target !== undefined) return joinOf(model, [agent], target);
  const fault = blocker(agent, targets[0]);
  const blocked = allNames(model, targets.filter((other) => blocker(agent, other) === fault));
  const cause = isPartition(fault) ? "A partition" : `The fault "${shortText(model, fault.display)}"`;
  return { operation: "join", enabled: false, hint: `${cause} separates it from ${blocked}.`, fault };
}

export function joinOf(model, joining, target) {
  return { operation: `join ${model.selector(joining)} ${model.selector([target])}`, enabled: true };
}

// The button that ends a fault.
export function repairOf(fault) {
  return { label: isPartition(fault) ? "Heal the partition" : "Clear the fault", operation: fault.display.undo };
}

// A force-leave or a prune. The request goes to another agent that lists the member.
export function removalOf(model, verb, selected) {
  const state = model.now;
  const [member] = selected;
  const running = model.agents.filter((agent) => state.processes[agent] === RUNNING);
  const by = running.find((agent) => agent !== member && state.status(agent, member) !== NONE);
  if (selected.length > 1) return { operation: verb, enabled: false, hint: "Select only one member." };
  if (by === undefined) return { operation: verb, enabled: false, hint: "No other running member lists it." };
  const suffix = by === running[0] ? "" : ` by ${model.selector([by])}`;
  return { operation: `${verb} ${model.selector(selected)}${suffix}`, enabled: true };
}

export const KEYS = [
  ["1 … 9, arrows", "select a member; with Shift, select several"],
  ["Esc", "cancel a drag, or clear the selection"],
  ["k s p o w r j l f n", "act on the selected members, like the buttons below the pool"],
  ["a", "add a member"],
  ["c", "clear all faults"],
  ["u", "undo the last action"],
  ["/", "type any operation"],
  ["Space", "play, or freeze the page"],
  ["+  -", "play faster or slower"],
  ["0", "jump to the end"],
  ["?", "show this list"],
];
