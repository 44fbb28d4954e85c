// The state of a member and the advice for each problem, by name. The table is in moot/http/situations.py.
export const SITUATIONS = JSON.parse(document.getElementById("situations").textContent);
