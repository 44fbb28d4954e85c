// Values that agents report, such as the leader. The meaning of `id` and `leader` is that of lab/model/values.py.
import { RUNNING, lastBefore } from "moot/model/state.js";
import { printable } from "moot/format.js";

export const [ID, LEADER] = ["id", "leader"];

export class Values {
  constructor(model) {
    this.model = model;
    // Each has `series` (the changes by agent), `numbers` (a colour for each value), and `common` (the changes of
    // the value that most agents have).
    this.byName = new Map();
    this.leaders = []; // each change of the leader of a majority; `agent` is undefined while there is none
    this.changes = []; // each time that an agent replaced a value other than these two
    this.ids = new Map(); // the agent with each id
    this.starts = []; // the record of each start, which has the agent's address and its name in the pool
    this.named = new Map(); // the results of `agentNamedBy`
  }

  add({ at, agent, name, value }) {
    if (!this.byName.has(name)) this.byName.set(name, { series: [], numbers: new Map(), common: [] });
    const lane = this.byName.get(name);
    const series = (lane.series[agent] ||= []);
    const before = series.findLast((change) => change.value !== undefined)?.value;
    series.push({ at, value });
    if (value && !lane.numbers.has(value)) lane.numbers.set(value, lane.numbers.size);
    if (name === ID && value) this.ids.set(value, agent);
    const isReplaced = before !== undefined && value !== undefined && value !== before;
    if (isReplaced && name !== ID && name !== LEADER) this.changes.push({ at, agent, name, value });
    noteCommon(lane, at);
    this.noteLeader(at);
  }

  noteStart(record) {
    this.starts.push(record);
    this.named.clear();
  }

  // An agent's values end with its process.
  forget(agent, at) {
    for (const lane of this.byName.values()) {
      lane.series[agent]?.push({ at, value: undefined });
      noteCommon(lane, at);
    }
  }

  // The leader is running, and more than half of the running agents that have this value name it.
  noteLeader(at) {
    const series = this.byName.get(LEADER)?.series;
    if (!series) return;
    const { agents, coverages, now } = this.model;
    const isRunning = (agent) => now.processes[agent] === RUNNING;
    const hasValues = (agent) => series[agent] || coverages[agent]?.observables.includes("values");
    const voters = agents.filter((agent) => isRunning(agent) && hasValues(agent));
    const votes = Map.groupBy(voters, (voter) => this.agentNamedBy(series[voter]?.at(-1).value));
    const leads = (named) => {
      if (!isRunning(named) || 2 * votes.get(named).length <= voters.length) return false;
      // After a quick restart, the others still name the process that has ended, until their timeouts expire.
      const start = this.starts.findLast(({ agent }) => agent === named);
      return votes.get(named).some((voter) => series[voter].at(-1).at >= start.at);
    };
    const agent = [...votes.keys()].find(leads);
    if (agent !== this.leaders.at(-1)?.agent) this.leaders.push({ at, agent });
  }

  leaderAt(time) {
    return this.leaders[lastBefore(this.leaders, time)]?.agent;
  }

  // An agent's value, which is undefined if unreadable.
  at(agent, name, time) {
    const series = this.byName.get(name).series[agent] ?? [];
    return series[lastBefore(series, time)]?.value;
  }

  // The names of an agent's values.
  namesOf(agent) {
    return [...this.byName.keys()].filter((name) => this.byName.get(name).series[agent]);
  }

  // The one agent that a value names by its id, its name or its address, if any.
  agentNamedBy(value) {
    if (!value) return undefined;
    if (this.ids.has(value)) return this.ids.get(value);
    if (!this.named.has(value)) {
      const words = [
        ({ agent }) => this.model.names[agent],
        ({ pool_name: name }) => name,
        ({ address }) => address,
        ({ address }) => address?.replace(/:\d+$/, ""),
      ];
      const matches = words.map((wordOf) => this.starts.filter((start) => mentions(value, wordOf(start))));
      const agents = new Set(matches.find((starts) => starts.length)?.map(({ agent }) => agent));
      this.named.set(value, agents.size === 1 ? [...agents][0] : undefined);
    }
    return this.named.get(value);
  }

  // A value's text, or the name of the member that a `leader` stands for. Other values may equal an id by chance.
  label(name, value) {
    if (value === undefined) return "cannot be read";
    const agent = name === LEADER ? this.agentNamedBy(value) : undefined;
    return agent === undefined ? printable(value) || "empty" : this.model.label(agent);
  }
}

function noteCommon({ series, common }, at) {
  const values = series.map((changes) => changes.at(-1).value).filter((value) => value !== undefined);
  const groups = [...Map.groupBy(values, (value) => value).values()];
  const value = groups.sort((a, b) => b.length - a.length)[0]?.[0];
  if (value !== common.at(-1)?.value) common.push({ at, value });
}

function mentions(text, word) {
  if (!word || !text.includes(word)) return false;
  return new RegExp(`(?<![\\w.-])${word.replace(/\W/g, "\\$&")}(?![\\w-])`).test(text);
}
