// Formatting of times and names.
import { NONE, STATUSES, SUSPECT } from "moot/model/state.js";

const INVISIBLE = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu; // control characters, and those that reorder or hide text
const NAMES_MAX = 8; // in the text of an operation

// Text from the network, with invisible characters escaped as on the command line.
export function printable(text) {
  return String(text).replace(INVISIBLE, (char) => {
    const code = char.codePointAt(0).toString(16);
    return code.length < 3 ? `\\x${code.padStart(2, "0")}` : `\\u${code.padStart(4, "0")}`;
  });
}

// A time in a run: 0:35.2 or 1:02:03.0. Only a zoomed timeline needs more decimals.
export function clock(seconds, decimals = 1) {
  const whole = seconds.toFixed(decimals);
  const minutes = Math.floor(whole / 60);
  const hours = Math.floor(minutes / 60);
  const rest = (whole - minutes * 60).toFixed(decimals).padStart(decimals + 3, "0");
  return hours ? `${hours}:${String(minutes % 60).padStart(2, "0")}:${rest}` : `${minutes}:${rest}`;
}

// A length of time, with the units of scenarios and verdicts: 5ms, 1.5s, 90s or 3m.
export function duration(seconds) {
  if (seconds < 0.9995) return `${Math.max(1, Math.round(seconds * 1000))}ms`;
  if (seconds < 9.95) return `${seconds.toFixed(1)}s`;
  return seconds < 120 ? `${Math.round(seconds)}s` : `${Math.round(seconds / 60)}m`;
}

export function ago(seconds) {
  return seconds < 1 ? "just now" : `${duration(Math.floor(seconds)).replace(".0", "")} ago`;
}

export function count(number, thing) {
  return `${number} ${thing}${number === 1 ? "" : "s"}`;
}

// "consul 1.7.3", or only the name if the history has no version
export function programWithVersion({ versions = {} }, program) {
  return printable(Object.hasOwn(versions, program) ? `${program} ${versions[program]}` : program);
}

// A member's role, such as "server" or "client". It is empty unless the members' roles differ.
export function roleOf({ roles, lives }, member) {
  return roles.size > 1 ? printable(lives[member].findLast(({ role }) => role)?.role ?? "") : "";
}

// "moot-4 (client)", or only the name
export function nameWithRole(model, member) {
  return model.label(member) + roleSuffix(model, member);
}

// " (client)", or nothing
export function roleSuffix(model, member) {
  const role = roleOf(model, member);
  return role && ` (${role})`;
}

// A change of views, such as "dash-1 and dash-2 now list dash-3 as failed".
export function describeListing(model, observers, subjects, code) {
  return `${someNames(model, observers)} ${listing(code, someNames(model, subjects), observers.length)}`;
}

// The rest of a sentence about some observers, such as "now list dash-3 as failed".
export function listing(code, subjects, observers) {
  const s = observers === 1 ? "s" : "";
  if (code === NONE) return `no longer list${s} ${subjects}`;
  return code === SUSPECT ? `now suspect${s} ${subjects}` : `now list${s} ${subjects} as ${STATUSES[code]}`;
}

function join(names) {
  return names.length < 2 ? names.join("") : `${names.slice(0, -1).join(", ")} and ${names.at(-1)}`;
}

// List up to three members by name. Longer lists become "a, b and 5 more".
export function someNames(model, members) {
  const names = [...members].sort((a, b) => a - b).map((member) => model.label(member));
  return join(names.length > 3 ? [...names.slice(0, 2), `${names.length - 2} more`] : names);
}

// List up to four members by name, and more than that by number.
export function allNames(model, members) {
  return members.length > 4
    ? `members ${ranges(model, members).replaceAll(",", ", ")}`
    : join(members.map((member) => model.label(member)));
}

// Whether the name of each agent ends in its number. To the cluster, any other number may mean another member.
export function areNumbered(model, agents) {
  return agents.every((agent) => model.names[agent].endsWith(`-${model.agents.indexOf(agent) + 1}`));
}

// Format members as ranges of numbers, such as 1-4,7.
export function ranges(model, members) {
  const runs = [];
  for (const number of members.map((member) => model.agents.indexOf(member) + 1).sort((a, b) => a - b)) {
    const run = runs.at(-1);
    if (run && run[1] === number - 1) run[1] = number;
    else runs.push([number, number]);
  }
  return runs.map(([first, last]) => (first === last ? first : `${first}-${last}`)).join();
}

// The text of a record's operation. Several members are given by number if their names end in it, as in a verdict
// (see `World.name_of`), or if they are too many to name.
export function shortText(model, { text, parts = [text], names = [] }) {
  const agents = model.named(names);
  const byNumber = agents.length === names.length && (agents.length > NAMES_MAX || areNumbered(model, agents));
  if (!byNumber) return printable(text);
  return printable(parts.map((part) => (Array.isArray(part) ? ranges(model, model.named(part)) : part)).join(""));
}
