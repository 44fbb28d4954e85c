// Triggers: what was done to the pool, and the section of "What happened" that each of these things belongs to.
//
// A trigger has a time, `at`, and a `cause`. The cause is the command that it was part of. Without a command, it is
// the trigger's own process change or fault, or the start of the cluster. Each cause is the title of one section.

export const ROUNDING = 1e-5; // seconds; times in a history are rounded
const COMMAND_SLACK = 0.25; // seconds by which the records of a command's effects can lie outside the command

export class Triggers {
  constructor(model) {
    this.model = model;
    this.commands = model.commands.map((command) => ({ ...command, kind: "command", newcomers: new Set() }));
    this.forming = { kind: "forming", began: 0, newcomers: new Set() };
    this.causes = [this.forming, ...this.commands];
    this.faults = model.faults.map((fault) => this.ofFault(fault));
    const disturbances = model.lives.flat().filter(({ what }) => what !== "started");
    const firsts = [model.commands[0]?.began, model.faults[0]?.began, ...disturbances.map(({ at }) => at)];
    this.formingUntil = Math.min(...firsts.filter((at) => at !== undefined));
    this.lives = model.lives.map((_, agent) => this.ofLives(agent)); // by agent
    for (const join of this.withVerbs("join")) join.newcomers = new Set(model.named(join.operation.members));
    this.ofNotes = new Map(); // the results of `causeOf`, by note
  }

  // The cause of a change, or undefined. The note "effects" of lab/page/commentary.py names its trigger.
  causeOf({ key }) {
    const note = this.model.notes.effects.get(key);
    if (!note || this.model.isRemote) return undefined; // nothing is known of what happens to remote agents
    if (!this.ofNotes.has(note)) {
      const distance = ({ at }) => Math.abs(at - note.at);
      const [nearest] = this.triggersNamedBy(note).toSorted((a, b) => distance(a) - distance(b));
      this.ofNotes.set(note, nearest?.cause);
    }
    return this.ofNotes.get(note);
  }

  // The cause of the start that a new voter has had, or undefined if the change has no `newcomer`.
  startOfNewcomer({ newcomer, at }) {
    const lives = this.lives[this.model.numbers.get(newcomer)];
    return lives?.findLast((life) => life.what === "started" && life.at <= at + ROUNDING)?.cause;
  }

  triggersNamedBy({ agent, operation }) {
    if (agent) return this.lives[this.model.numbers.get(agent)] ?? [];
    const faults = this.faults.filter(({ fault }) => fault.display.text === operation);
    const commands = this.commands.filter(({ display }) => display.text === operation);
    const requests = commands.map((command) => ({ at: command.began, cause: command }));
    return [...faults.flatMap(({ start, end }) => [start, end]), ...requests];
  }

  withVerbs(...verbs) {
    return this.commands.filter(({ operation }) => verbs.includes(operation.verb));
  }

  // The command that was running at a time and passes `test`. If there is none, add `otherwise` as a new cause.
  causeAt(at, test, otherwise) {
    const within = (slack) => (command) => command.began - slack <= at && at <= command.at + slack && test(command);
    const command = this.commands.findLast(within(ROUNDING)) ?? this.commands.findLast(within(COMMAND_SLACK));
    if (!command) this.causes.push(otherwise);
    return command ?? otherwise;
  }

  ofFault(fault) {
    const { began, ended, display, operation } = fault;
    const isAlike = (command) => command.operation.verb === operation.verb;
    // a command that names several members begins a fault for each of them
    const begins = (command) =>
      command.display.text === display.text ||
      (command.display.undo && isAlike(command) && command.operation.members?.includes(operation.members[0]));
    const ends = (command) => ["heal", "clear"].includes(command.operation.verb) || isAlike(command);
    const start = { at: began, cause: this.causeAt(began, begins, { kind: "fault", began, display }) };
    const end = { at: ended };
    if (ended < Infinity) end.cause = this.causeAt(ended, ends, { kind: "healed", began: ended, display });
    return { fault, start, end };
  }

  ofLives(agent) {
    const name = this.model.names[agent];
    const triggers = [];
    for (const { at, what } of this.model.lives[agent]) {
      const previous = triggers.at(-1);
      const changes = ({ operation: { verb }, display }) => {
        if (verb === "add" || verb === "clone") return !previous;
        if (verb === "clear") return what === "resumed";
        return display.changes_processes && display.names?.includes(name);
      };
      let cause;
      if (!previous && at <= this.formingUntil && !this.isAdded(at)) cause = this.forming;
      else if (what === "left" && previous?.what === "leaving") cause = previous.cause;
      else cause = this.causeAt(at, changes, { kind: "life", began: at, agent, what, newcomers: new Set() });
      if (what === "started") cause.newcomers.add(this.model.memberOf[agent]);
      triggers.push({ at, what, cause });
    }
    return triggers;
  }

  isAdded(at) {
    return this.withVerbs("add", "clone").some(({ began }) => began <= at + ROUNDING);
  }
}
