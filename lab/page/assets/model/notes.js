// Notes: what lab/page/commentary.py says about the records, such as agreement, leaders, losses and causes.
import { lastBefore } from "moot/model/state.js";

const KINDS = ["agreement", "leader", "named", "effects", "losses", "voters", "unfinished", "cut-log"];

export function isNote(line) {
  return KINDS.includes(line.t);
}

// The key by which notes refer to a line; see `Change` in commentary.py.
export function keyOf({ t, at, observer, agent, subject, name }) {
  return JSON.stringify([t, at, observer ?? agent, subject ?? name ?? ""]);
}

export class Notes {
  constructor(numbers) {
    this.numbers = numbers; // of the agents, by name
    this.count = 0;
    this.agreements = []; // each change of the number of pools that agree on statuses, or of their stale entries
    this.leaders = []; // each change of the leader; `agent` is undefined while there is none
    this.namedAgents = new Map(); // the agent that each value of `leader` stands for
    this.effects = new Map(); // by the key of a change: the note that names its trigger
    this.losses = []; // the times without a majority or a leader; see `Period` in lab/page/losses.py
    this.voterChanges = []; // see `NewVoters` in commentary.py
    this.unfinished = ""; // why the run or its history ends too early
    this.cutLogs = []; // see `_CutLog` in logs.py
  }

  add(note) {
    this.count += 1;
    const agent = this.numbers.get(note.agent);
    if (note.t === "agreement") this.agreements.push(note);
    else if (note.t === "leader") this.leaders.push({ at: note.at, key: keyOf(note), agent });
    else if (note.t === "named") this.namedAgents.set(note.value, agent);
    else if (note.t === "losses") this.losses = note.periods.map((it) => ({ ...it, ended: it.ended ?? Infinity }));
    else if (note.t === "voters") this.voterChanges.push(note);
    else if (note.t === "unfinished") this.unfinished = note.text;
    else if (note.t === "cut-log") this.cutLogs.push({ ...note, agent });
    else for (const change of note.changes) this.effects.set(JSON.stringify(change), note);
  }

  // Whether the pools agree at `time`; see `Agreement` in commentary.py.
  agreementAt(time) {
    return this.agreements[lastBefore(this.agreements, time)] ?? { pools: 0, stale: [] };
  }

  lacksMajorityAt(time) {
    return this.losses.some((it) => it.what === "majority" && it.has_voters && it.began <= time && time < it.ended);
  }

  leaderAt(time) {
    return this.leaders[lastBefore(this.leaders, time)]?.agent;
  }
}
