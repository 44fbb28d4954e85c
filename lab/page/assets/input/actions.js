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

// The actions available for the selected agents. `key` is a letter of `label`.
export function actionsFor(model, selected) {
  const targets = model.selector(selected);
  const processes = selected.map((agent) => model.now.processes[agent]);
  const any = (process) => processes.includes(process);
  const percent = rounded(100 * (lastUsed(model, "loss", "share") ?? 0.3));
  const milliseconds = rounded(1000 * (lastUsed(model, "slow", "delay") ?? 0.5));
  return [
    { key: "k", label: "Kill", operation: `kill ${targets}`, enabled: any(RUNNING) || any(PAUSED) },
    any(PAUSED)
      ? { key: "s", label: "Resume", operation: `resume ${targets}`, enabled: true }
      : { key: "s", label: "Pause", operation: `pause ${targets}`, enabled: any(RUNNING) },
    {
      key: "p",
      label: "Split off",
      operation: `partition ${targets}`,
      enabled: selected.length < model.agents.length,
    },
    { key: "o", label: `Loss ${percent}%`, operation: `loss ${percent}% ${targets}`, enabled: true },
    { key: "w", label: "Slow", operation: `slow ${targets} ${milliseconds}ms`, enabled: true },
    any(DOWN)
      ? { key: "r", label: "Start", operation: `start ${targets}`, enabled: true }
      : { key: "r", label: "Restart", operation: `restart ${targets}`, enabled: true },
    { key: "j", label: "Join", isFirstRequest: true, ...joinFor(model, model.now, selected) },
    { key: "l", label: "Leave", operation: `leave ${targets}`, enabled: any(RUNNING) },
    { key: "f", label: "Force-leave", ...removalOf(model, "force-leave", selected) },
    { key: "n", label: "Prune", ...removalOf(model, "prune", selected) },
  ];
}

// A single agent joins the largest pool that it is not connected to. If several are selected, they join the last one.
export function joinFor(model, state, selected) {
  const joining = selected.length > 1 ? selected.slice(0, -1) : selected;
  if (!joining.every((agent) => state.processes[agent] === RUNNING)) {
    return { operation: "join", enabled: false, hint: "Only a running member can join." };
  }
  if (selected.length > 1) return joinOf(model, joining, selected.at(-1));
  const [agent] = selected;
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
  ["Esc", "clear the selection"],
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
