// The violation in a report's headline; see lab/report/violation.py.
import { NONE } from "moot/model/state.js";

const ENDS = ["left", "killed", "ended"];

// The violation with numbers in place of names, or null. If it is a wrong view, `cell` is its place in the matrix,
// and `changes` are the statuses that this cell has had. `stale` is "tags" or "versions" if only those are wrong.
export function violationOf({ headline }, model) {
  if (!headline?.violation) return null;
  const { at, since, until, members: names, is_view: isView, stale } = headline.violation;
  const members = model.named(names);
  const violation = { at, since, until, members: [...new Set(members)], cell: null, changes: [] };
  if (!isView || members.length < 2) return violation;
  const [observer, subject] = members;
  const changes = model.records.flatMap((record) => {
    if (record.t === "seen" && record.observer === observer && record.subject === subject) return [record];
    const losesView = record.t === "life" && record.agent === observer && ENDS.includes(record.what);
    return losesView ? [{ at: record.at, code: NONE }] : [];
  });
  return { ...violation, cell: { observer, subject }, changes, stale };
}

// The cell that is wrong at this time, or null.
export function wrongCell(violation, now) {
  return violation && violation.since <= now && now <= violation.until ? violation.cell : null;
}
