// Which members and links a fault affects. A fault is an entry of `model.faults`.

const HARMLESS_DELAY = 0.05; // seconds; far below the probe timeout of every profile

export function isPartition({ operation }) {
  return operation.verb === "partition";
}

// The agents at the two ends of a fault on links. An end is null if it has all members.
export function endsOf(model, { operation: { links } }) {
  return [links.source, links.to].map((end) => (end[0] === "all" ? null : model.named(end)));
}

// The sides of a partition, without empty ones.
export function sidesOf(model, { operation }) {
  const sides = operation.groups.map((group) => model.named(group));
  const rest = model.agents.filter((agent) => !sides.some((side) => side.includes(agent)));
  return [...sides, rest].filter((side) => side.length);
}

// Whether a fault can make a member miss a probe or a message.
export function isHarmful({ operation: { verb, delay, variation = 0 } }) {
  if (verb === "duplicate") return false;
  return delay === undefined || delay + variation >= HARMLESS_DELAY;
}

// Two tests: whether a fault affects an agent at all, and whether it affects the messages between two agents.
export function reachOf(model, fault) {
  if (isPartition(fault)) {
    const sideOf = new Map(sidesOf(model, fault).flatMap((side, index) => side.map((agent) => [agent, index])));
    return { affects: () => true, isBetween: (a, b) => sideOf.get(a) !== sideOf.get(b) };
  }
  const [source, to] = fault.operation.links ? endsOf(model, fault) : [model.named(fault.display.names), null];
  const has = (end, agent) => !end || end.includes(agent);
  return {
    affects: (agent) => (source || to ? [source, to].some((end) => end?.includes(agent)) : true),
    isBetween: (a, b) => (has(source, a) && has(to, b)) || (has(source, b) && has(to, a)),
  };
}
