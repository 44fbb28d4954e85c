// Values that agents report, such as the leader. The meaning of `id` and `leader` is that of lab/world/values.py.
import { lastBefore } from "moot/model/state.js";
import { printable } from "moot/format.js";

export const [ID, LEADER] = ["id", "leader"];

export class Values {
  constructor(model) {
    this.model = model;
    // Each has `series` (the changes by agent), `numbers` (a colour for each value), and `common` (the changes of
    // the value that most agents have).
    this.byName = new Map();
    this.changes = []; // each time that an agent replaced a value other than `id` and `leader`
  }

  add({ at, key, agent, name, value: data, display }) {
    const value = display?.text ?? data; // only a short string has no `display`
    if (!this.byName.has(name)) this.byName.set(name, { series: [], numbers: new Map(), common: [] });
    const lane = this.byName.get(name);
    const series = (lane.series[agent] ||= []);
    const before = series.findLast((change) => change.value !== undefined)?.value;
    series.push({ at, value });
    if (value && !lane.numbers.has(value)) lane.numbers.set(value, lane.numbers.size);
    const isReplaced = before !== undefined && value !== undefined && value !== before;
    if (isReplaced && name !== ID && name !== LEADER) this.changes.push({ at, key, agent, name, value });
    noteCommon(lane, at);
  }

  // An agent's values end with its process.
  forget(agent, at) {
    for (const lane of this.byName.values()) {
      lane.series[agent]?.push({ at, value: undefined });
      noteCommon(lane, at);
    }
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

  // A value's text, or the name of the member that a `leader` stands for. Other values may equal an id by chance.
  label(name, value) {
    if (value === undefined) return "cannot be read";
    const agent = name === LEADER ? this.model.namedAgents.get(value) : undefined;
    return agent === undefined ? printable(value) || "empty" : this.model.label(agent);
  }
}

function noteCommon({ series, common }, at) {
  const values = series.map((changes) => changes.at(-1).value).filter((value) => value !== undefined);
  const byValue = [...Map.groupBy(values, (value) => value).values()];
  const value = byValue.sort((a, b) => b.length - a.length)[0]?.[0];
  if (value !== common.at(-1)?.value) common.push({ at, value });
}
