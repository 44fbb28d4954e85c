// Operations: runs this page's operations, and undoes them. The server knows what is left of each; see actions.py.
import { ask } from "moot/input/requests.js";

export class Operations {
  constructor(page) {
    this.page = page;
    this.entries = []; // oldest first; one without an `action` cannot be undone
    this.turn = Promise.resolve(); // undos and their previews run one at a time
  }

  // Run operations that are given as text. Returns whether all have succeeded.
  async run(operation) {
    const { page, entries } = this;
    const pending = { operation, isPending: true };
    entries.push(pending); // at once, so that Undo cannot reach past it
    page.toEnd();
    page.showError("");
    const { done = [], error } = await ask(page, "do", { body: { operation } });
    entries.splice(entries.indexOf(pending), 1, ...done);
    const warnings = done.flatMap(({ warnings }) => warnings).map((text) => `Warning: ${text}`);
    const notes = done.flatMap(({ notes }) => notes).map((text) => `Note: ${text}`);
    if (warnings.length || notes.length) page.showError([...warnings, error ?? ""].join("\n"), notes.join("\n"));
    this.refresh();
    return !error;
  }

  // What Undo would do now, or undefined if there is no entry.
  get next() {
    const last = this.entries.at(-1);
    if (last?.isPending) return `\`${last.operation}\` has not finished yet.`;
    return last && (last.action ? (last.undo ?? "") : `\`${last.operation}\` has no undo.`);
  }

  undoLast() {
    const { page, entries } = this;
    page.toEnd();
    this.refresh(async () => {
      const { next } = this;
      const last = entries.at(-1);
      if (!last || last.isPending) return page.showError(next ?? "There is nothing to undo.");
      entries.pop();
      const advice = entries.length ? " Undo again for the operation before it." : "";
      page.showError(last.action ? "" : next + advice);
      if (last.action && (await this.request(last)) === "") {
        page.showError(`\`${last.operation}\` is no longer in effect.${advice}`);
      }
    });
  }

  // After a task, drop the last entries while nothing is left of them, and learn the undo of the one that remains.
  refresh(task) {
    const { entries } = this;
    this.turn = this.turn.then(task).then(async () => {
      for (let last = entries.at(-1); last?.action; last = entries.at(-1)) {
        last.undo = await this.request(last, true);
        if (last.undo !== "") break;
        entries.splice(entries.indexOf(last), 1);
      }
      this.page.change();
    });
  }

  // The text of an entry's undo, or undefined after an error.
  async request({ action }, isPreview = false) {
    return (await ask(this.page, "undo", { body: { action, is_preview: isPreview } })).undo;
  }
}
