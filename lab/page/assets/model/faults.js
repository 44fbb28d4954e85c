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
