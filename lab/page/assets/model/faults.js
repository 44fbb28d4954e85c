// Which members and links a fault affects. A fault is an entry of `model.faults`.

export function isPartition({ operation }) {
  return operation.verb === "partition";
}

// The agents at the two ends of a fault on links. An end is null if it has all members.
export function endsOf(model, { operation: { links } }) {
  return [links.source, links.to].map((end) => (end[0] === "all" ? null : model.named(end)));
}

// The sides of a partition, without empty ones.
export function sidesOf(model, { operation }) {
  const sides = operation.sides.map((side) => model.named(side));
  const rest = model.agents.filter((agent) => !sides.some((side) => side.includes(agent)));
  return [...sides, rest].filter((side) => side.length);
}

// Returns a function that finds the active fault, if any, that blocks a join between two agents.
export function joinBlocker(model, state) {
  const blocks = state.faults.filter(blocksJoins).map((fault) => ({ fault, separates: separation(model, fault) }));
  return (one, other) => blocks.find(({ separates }) => separates(one, other))?.fault;
}

// A join is a TCP connection to the gossip port.
function blocksJoins(fault) {
  if (isPartition(fault)) return true;
  const { verb, share, links } = fault.operation;
  const losesAll = verb === "cut" || verb === "reject" || (verb === "loss" && share === 1);
  return losesAll && links.protocol !== "udp" && (links.port ?? "gossip") === "gossip";
}

// Returns a function that says whether a fault lies between two agents. A connection needs both directions.
function separation(model, fault) {
  if (isPartition(fault)) {
    const sides = new Map(sidesOf(model, fault).flatMap((side, number) => side.map((agent) => [agent, number])));
    return (one, other) => sides.get(one) !== sides.get(other);
  }
  const [source, to] = endsOf(model, fault).map((end) => new Set(end ?? model.agents));
  return (one, other) => (source.has(one) && to.has(other)) || (source.has(other) && to.has(one));
}

// A fault from its first or last record. Both give the same `key`.
export function faultOf({ operation, display }) {
  return { operation, display, key: JSON.stringify(operation) };
}
