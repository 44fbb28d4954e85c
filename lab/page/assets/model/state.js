// PoolState: the pool at one instant. Members are numbers here, in the order in which their names became known.

// The statuses that the page draws: those of Serf, and "suspect" for an alive member that is under suspicion.
export const STATUSES = ["none", "alive", "suspect", "leaving", "left", "failed"];
export const [NONE, ALIVE, SUSPECT, LEAVING, LEFT, FAILED] = STATUSES.keys();

// A status as the page writes it. Records keep Serf's `none` for an unlisted member.
export function statusText(code) {
  return code === NONE ? "unlisted" : STATUSES[code];
}

// The status code of a `seen` record.
export function codeOf({ status, suspected }) {
  return status === "alive" && suspected ? SUSPECT : STATUSES.indexOf(status);
}

// A suspect member is alive, and one that is leaving is not.
export function isAlive(code) {
  return code === ALIVE || code === SUSPECT;
}

// The order of statuses in a member's ring and in its timeline row.
export const DRAW_ORDER = [ALIVE, LEAVING, LEFT, NONE, SUSPECT, FAILED];

// Process states. UNKNOWN applies to members whose process is not observed, and to remote agents that do not respond.
export const [UNKNOWN, RUNNING, PAUSED, DOWN] = [0, 1, 2, 3];

// A number for each member. The XOR of the numbers of the members that an observer lists as alive identifies that
// set, and costs O(1) to update (Zobrist hashing).
function hash(member) {
  let x = Math.imul(member + 1, 0x9e3779b1);
  x = Math.imul(x ^ (x >>> 15), 0x85ebca6b);
  x = Math.imul(x ^ (x >>> 13), 0xc2b2ae35);
  return (x ^ (x >>> 16)) >>> 0;
}

export class PoolState {
  constructor(isRemote) {
    this.isRemote = isRemote;
    this.at = -Infinity;
    this.applied = 0; // number of records applied
    this.size = 0; // members
    this.capacity = 16; // rows and columns of `cells`
    this.cells = new Uint8Array(this.capacity ** 2); // status codes, by observer and subject
    this.views = new Uint32Array(this.capacity); // by observer: a hash of the members that it lists as alive
    this.processes = new Uint8Array(this.capacity);
    this.viewless = new Uint8Array(this.capacity); // by agent: 1 if its program reveals no view
    this.incarnations = new Float64Array(this.capacity);
    this.counts = new Uint16Array(this.capacity * 6); // by subject and status: number of running observers
    this.faults = []; // active faults; see `faultOf` in faults.js
  }

  copy() {
    const other = Object.assign(new PoolState(), this);
    for (const key of ["cells", "views", "processes", "viewless", "incarnations", "counts"]) {
      other[key] = this[key].slice();
    }
    return other;
  }

  status(observer, subject) {
    return this.cells[observer * this.capacity + subject];
  }

  // Whether an agent is known to have a process, which may be paused.
  isUp(agent) {
    return this.processes[agent] === RUNNING || this.processes[agent] === PAUSED;
  }

  // Whether an agent is running, and has a view that counts.
  observes(agent) {
    return this.processes[agent] === RUNNING && !this.viewless[agent];
  }

  countsOf(subject) {
    return this.counts.subarray(subject * 6, subject * 6 + 6);
  }

  // The status that most running observers have for a member.
  mainStatus(subject) {
    const counts = this.countsOf(subject);
    return counts.indexOf(Math.max(...counts));
  }

  grow(size) {
    if (size <= this.size) return;
    this.size = size;
    if (size > this.capacity) this.resize(2 ** Math.ceil(Math.log2(size)));
    this.recount(); // the new member is unlisted in every view
  }

  resize(capacity) {
    const before = { ...this };
    this.capacity = capacity;
    this.cells = new Uint8Array(capacity ** 2);
    for (let row = 0; row < before.capacity; row += 1) {
      this.cells.set(before.cells.subarray(row * before.capacity, (row + 1) * before.capacity), row * capacity);
    }
    for (const [key, width] of Object.entries({ views: 1, processes: 1, viewless: 1, incarnations: 1, counts: 6 })) {
      this[key] = new before[key].constructor(capacity * width);
      this[key].set(before[key]);
    }
  }

  apply(record) {
    this.applied += 1;
    this.at = record.at;
    if (record.t === "seen") this.applySeen(record);
    else if (record.t === "life") this.applyLife(record);
    else if (record.t === "fault-began") this.faults = [...this.faults, record.fault];
    else if (record.t === "fault-ended") this.faults = this.faults.filter(({ key }) => key !== record.fault.key);
  }

  applySeen({ observer, subject, code, incarnation }) {
    const cell = observer * this.capacity + subject;
    const before = this.cells[cell];
    this.incarnations[subject] = Math.max(this.incarnations[subject], incarnation);
    if (before === code) return;
    this.cells[cell] = code;
    if (isAlive(before) !== isAlive(code)) this.views[observer] ^= hash(subject);
    if (this.observes(observer) && observer !== subject) {
      this.counts[subject * 6 + before] -= 1;
      this.counts[subject * 6 + code] += 1;
    }
  }

  applyLife({ agent, what, capabilities }) {
    const before = this.processes[agent];
    if (what === "started") {
      this.processes[agent] = RUNNING;
      this.cells.fill(NONE, agent * this.capacity, (agent + 1) * this.capacity); // a new agent knows no members yet
      this.views[agent] = 0;
      this.viewless[agent] = Number(!reveals(capabilities, "members"));
    } else if (what === "paused" && before === RUNNING) this.processes[agent] = PAUSED;
    else if (what === "resumed" && before === PAUSED) this.processes[agent] = RUNNING;
    else if (["left", "killed", "ended"].includes(what) && before) {
      this.processes[agent] = this.isRemote ? UNKNOWN : DOWN;
    }
    this.recount();
  }

  recount() {
    this.counts.fill(0);
    for (let observer = 0; observer < this.size; observer += 1) {
      if (!this.observes(observer)) continue;
      for (let subject = 0; subject < this.size; subject += 1) {
        if (subject !== observer) this.counts[subject * 6 + this.status(observer, subject)] += 1;
      }
    }
  }

  // The running agents, in one array for each different view, with the most common view first. Two views count as
  // the same if they list the same members as alive. After `partition 1,2` of five, this is [[2, 3, 4], [0, 1]].
  observersByView() {
    const byView = new Map();
    for (let observer = 0; observer < this.size; observer += 1) {
      if (!this.observes(observer)) continue;
      const view = this.views[observer];
      if (!byView.has(view)) byView.set(view, []);
      byView.get(view).push(observer);
    }
    return [...byView.values()].sort((a, b) => b.length - a.length);
  }
}

// Whether a program reveals something; see lab/history/capabilities.py. moot's agents omit `capabilities`.
export function reveals(capabilities, observable) {
  return capabilities?.observables.includes(observable) ?? true;
}

export function sum(numbers) {
  return numbers.reduce((total, number) => total + number, 0);
}

// The index of the last item at or before `time`, or -1. Items must be sorted by time.
export function lastBefore(items, time) {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (items[middle].at <= time) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}
