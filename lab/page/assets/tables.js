// Tables that Python owns, and that bundle.py puts into the page.
const tables = JSON.parse(document.getElementById("tables").textContent);

// The state of a member and the advice for each problem, by name.
export const SITUATIONS = tables.situations;
// The form of the arguments of each operation, by verb.
export const VERBS = tables.verbs;
