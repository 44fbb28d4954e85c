// Player: the displayed time, and the timeline's visible range.

const REPLAY_SECONDS = 6; // duration of a slow-motion replay
const ZOOM_SECONDS = 0.35;
const SPAN_MIN = 0.002;
const LIVE_SPAN_MAX = 3600;
const LIVE_SPAN = 60;
const EMPTY_SPAN = 20; // the range for a new pool
const AHEAD = 0.8; // the share of the range that lies after the cursor when the timeline has scrolled to it

export class Player {
  constructor(model, { live }) {
    this.model = model;
    this.live = live; // whether the history is growing
    this.heardAt = 0; // the latest time that the server has sent
    this.offset = Infinity; // local clock minus the supervisor's clock, in seconds
    this.cursor = Infinity; // Infinity is the newest time
    this.speed = 1;
    this.isPlaying = false;
    this.replay = null; // from, to: the period being replayed
    this.replayed = null; // the same, but it remains when the replay is over
    this.span = live ? LIVE_SPAN : Math.max(0.1, model.end);
    this.right = Infinity; // end of the visible range
    this.zoomed = null; // the previous range, and when the zoom began
  }

  // Estimate the offset from the supervisor's clock. Network delay inflates each sample, so keep the smallest.
  syncClock(now) {
    this.heardAt = Math.max(this.heardAt, now);
    this.offset = Math.min(this.offset, performance.now() / 1000 - now);
  }

  get end() {
    return Math.max(this.model.end, this.live ? performance.now() / 1000 - this.offset : this.heardAt);
  }

  get time() {
    return Math.min(this.cursor, this.end);
  }

  get isAtEnd() {
    return this.cursor === Infinity;
  }

  // The period whose messages are drawn as arrows, or null: that of a replay, or the last moments in slow motion.
  get traced() {
    const { replayed, cursor, speed } = this;
    if (replayed && replayed.from <= cursor && cursor <= replayed.to) return replayed;
    if (speed >= 1 || this.isAtEnd) return null;
    return { from: cursor - speed * REPLAY_SECONDS, to: cursor };
  }

  advance(seconds) {
    if (!this.isPlaying) return;
    const { from, to } = this.wantedRange();
    const isWatched = from <= this.time && this.time <= to; // otherwise the user has scrolled elsewhere
    this.cursor += seconds * this.speed;
    if (this.replay && this.cursor >= this.replay.to) this.toEnd(this.live ? Infinity : this.replay.to);
    else if (this.cursor >= this.end) this.toEnd();
    if (isWatched) this.reveal();
  }

  toEnd(cursor = Infinity) {
    this.leaveReplay();
    Object.assign(this, { cursor, isPlaying: false, speed: 1 });
    if (cursor === Infinity) Object.assign(this, { right: Infinity, replayed: null });
  }

  seek(time) {
    this.isPlaying = false;
    this.cursor = time >= this.end ? Infinity : Math.max(0, time);
    if (this.replay && (this.cursor < this.replay.from || this.cursor > this.replay.to)) this.leaveReplay();
  }

  // A replay has its own range and its own speed.
  leaveReplay() {
    if (!this.replay) return;
    this.zoom();
    Object.assign(this, { replay: null, speed: 1 });
  }

  // Scroll the timeline if the cursor is outside it.
  reveal() {
    const { from, to } = this.wantedRange();
    if (this.isAtEnd) this.right = Infinity;
    else if (this.time < from || this.time > to) this.right = this.time + this.span * AHEAD;
  }

  // Whether time is advancing, at the end of a live history or in a replay.
  get isMoving() {
    return this.isPlaying || (this.live && this.isAtEnd);
  }

  toggle() {
    this.isPlaying = !this.isMoving;
    if (this.isAtEnd) this.cursor = this.live ? this.end : 0;
    this.reveal();
  }

  changeSpeed(factor) {
    this.speed = Math.min(64, Math.max(0.0005, this.speed * factor));
    if (!this.isMoving) this.toggle();
  }

  // Replay a period of any length in REPLAY_SECONDS.
  show(from, to) {
    const lasted = Math.max(0.002, to - from);
    this.zoom();
    this.replay = { from: Math.max(0, from - lasted * 0.15), to: to + lasted * 0.35 };
    this.replayed = this.replay;
    this.cursor = this.replay.from;
    this.speed = (this.replay.to - this.replay.from) / REPLAY_SECONDS;
    this.isPlaying = true;
  }

  // The part of the history that the timeline shows.
  get range() {
    const wanted = this.wantedRange();
    if (!this.zoomed) return wanted;
    const part = (performance.now() / 1000 - this.zoomed.at) / ZOOM_SECONDS;
    if (part >= 1) this.zoomed = null;
    const eased = 1 - (1 - Math.min(1, part)) ** 3;
    const before = this.zoomed || wanted;
    return {
      from: before.from + (wanted.from - before.from) * eased,
      to: before.to + (wanted.to - before.to) * eased,
    };
  }

  wantedRange() {
    if (this.replay) return this.replay;
    const to = Math.max(Math.min(this.right, this.end), Math.min(this.span, this.live ? EMPTY_SPAN : this.end));
    return { from: Math.max(0, to - this.span), to };
  }

  zoom() {
    this.zoomed = { ...this.range, at: performance.now() / 1000 };
  }

  // Zoom the timeline around `time`.
  scale(factor, time) {
    const { to } = this.wantedRange();
    const widest = Math.max(this.end, this.live ? LIVE_SPAN_MAX : 0.1);
    const span = Math.min(widest, Math.max(SPAN_MIN, this.span * factor));
    if (this.replay) this.isPlaying = false; // at the normal speed, the moment would be over at once
    this.leaveReplay();
    const right = time + (to - time) * (span / this.span);
    this.span = span;
    this.right = this.live && this.isAtEnd ? Infinity : Math.max(this.span, right);
  }

  shift(seconds) {
    this.right = Math.min(this.end, Math.max(this.span, this.wantedRange().to + seconds));
  }
}
