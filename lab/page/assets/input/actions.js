// Actions: each button and shortcut key runs an operation of `moot chaos`.
import { DOWN, RUNNING, STOPPED } from "moot/model/state.js";

// `size` is the number of agents that the operation needs.
export const QUESTIONS = [
  { question: "a member crashes", operation: "kill 3", size: 3 },
  { question: "a member hangs", operation: "pause 2", size: 2 },
  { question: "the network splits", operation: "partition 1,2", size: 2 },
  { question: "a link loses packets", operation: "loss 40% 4", size: 4 },
  { question: "a new member joins", operation: "add 1", size: 1 },
];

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
    { key: "k", label: "Kill", operation: `kill ${targets}`, enabled: any(RUNNING) || any(STOPPED) },
    any(STOPPED)
      ? { key: "s", label: "Resume", operation: `resume ${targets}`, enabled: true }
      : { key: "s", label: "Pause", operation: `pause ${targets}`, enabled: any(RUNNING) },
    {
      key: "p",
      label: "Split off",
      operation: `partition ${targets}`,
      enabled: selected.length < model.agents.length,
    },
    { key: "o", label: `Drop ${percent} %`, operation: `loss ${percent}% ${targets}`, enabled: true },
    { key: "w", label: "Slow", operation: `slow ${targets} ${milliseconds}ms`, enabled: true },
    any(DOWN)
      ? { key: "f", label: "Force-leave", operation: `force-leave ${targets}`, enabled: selected.length === 1 }
      : { key: "l", label: "Leave", operation: `leave ${targets}`, enabled: any(RUNNING) },
    any(DOWN)
      ? { key: "r", label: "Start", operation: `start ${targets}`, enabled: true }
      : { key: "r", label: "Restart", operation: `restart ${targets}`, enabled: true },
  ];
}

export const KEYS = [
  ["1 … 9, arrows", "select a member; with Shift, select several"],
  ["Esc", "clear the selection"],
  ["k  s  p  o  w  l  f  r", "act on the selected members, like the buttons below the pool"],
  ["a", "add a member"],
  ["c", "clear all faults"],
  ["u", "undo the last action"],
  ["/", "type any operation"],
  ["Space", "play or pause"],
  ["+  -", "play faster or slower"],
  ["0", "jump to the end"],
  ["?", "show this list"],
];
