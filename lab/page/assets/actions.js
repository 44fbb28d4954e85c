// Actions: each button and shortcut key runs an operation of `moot chaos`.
import { DOWN, RUNNING, STOPPED } from "./state.js";

export const QUESTIONS = [
  ["a member crashes", "kill 3"],
  ["a member hangs", "stop 2"],
  ["the network splits", "partition 1,2"],
  ["a link loses packets", "loss 40% 4"],
  ["a new member joins", "add 1"],
];

export const VERBS = [
  "kill ",
  "stop ",
  "cont ",
  "start ",
  "restart ",
  "leave ",
  "partition ",
  "cut ",
  "loss 30% ",
  "delay 200ms±50ms ",
  "duplicate 5% ",
  "slow ",
  "clock ",
  "disk-full ",
  "flood ",
  "heal ",
  "clear",
  "join ",
  "force-leave ",
  "prune ",
  "event ",
  "query ",
  "key ",
  "move ",
  "add ",
];

// The amount last used with a verb, such as "30%".
function amount(model, verb, fallback) {
  return (
    model.commands
      .findLast(({ operation }) => operation.startsWith(`${verb} `))
      ?.operation.match(/\d[\d.]*(%|ms|s)/)?.[0] || fallback
  );
}

// The actions available for the selected agents. `key` is a letter of `label`.
export function actionsFor(model, selected) {
  const targets = model.selector(selected);
  const processes = selected.map((agent) => model.now.processes[agent]);
  const any = (process) => processes.includes(process);
  const loss = amount(model, "loss", "30%");
  const delay = amount(model, "slow", "500ms");
  return [
    { key: "k", label: "Kill", operation: `kill ${targets}`, enabled: any(RUNNING) || any(STOPPED) },
    any(STOPPED)
      ? { key: "s", label: "Resume", operation: `cont ${targets}`, enabled: true }
      : { key: "s", label: "Stop", operation: `stop ${targets}`, enabled: any(RUNNING) },
    {
      key: "p",
      label: "Split off",
      operation: `partition ${targets}`,
      enabled: selected.length < model.agents.length,
    },
    { key: "o", label: `Drop ${loss.replace("%", " %")}`, operation: `loss ${loss} ${targets}`, enabled: true },
    { key: "w", label: "Slow", operation: `slow ${targets} ${delay}`, enabled: true },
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
