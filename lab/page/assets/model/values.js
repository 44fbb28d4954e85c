// Values that agents report, such as the leader.
import { lastBefore } from "moot/model/state.js";

export class Values {
  constructor(model) {
    this.model = model;
    this.byName = new Map(); // each has `series` (the changes by agent), and `numbers` (a colour for each value)
  }

  add({ at, agent, name, value }) {
    if (!this.byName.has(name)) this.byName.set(name, { series: [], numbers: new Map() });
    const { series, numbers } = this.byName.get(name);
    (series[agent] ||= []).push({ at, value });
    if (value && !numbers.has(value)) numbers.set(value, numbers.size);
  }

  // An agent's values end with its process.
  forget(agent, at) {
    for (const { series } of this.byName.values()) series[agent]?.push({ at, value: undefined });
  }

  // Pairs of a name and a value, which is undefined if unreadable.
  of(agent, time) {
    const reported = [...this.byName].filter(([, { series }]) => series[agent]);
    return reported.map(([name, { series }]) => [name, series[agent][lastBefore(series[agent], time)]?.value]);
  }

  // The name of the member whose address a value is, if any.
  memberAt(value) {
    const host = (address) => address?.split(":")[0];
    const isShared = host(value) === "127.0.0.1"; // by all agents, on macOS
    const agent = this.model.addresses.findIndex((address) =>
      isShared ? address === value : host(address) === host(value),
    );
    return agent < 0 ? undefined : this.model.label(agent);
  }
}
