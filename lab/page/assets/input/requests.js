// The requests of a live page. All go through `ask`, which shows their errors.
import { download } from "moot/input/storage.js";
import { UNKNOWN } from "moot/model/state.js";

const LOG_MAX = 20_000; // characters

// Send a request, and return the parsed response. After a failure, it has an `error`.
export async function ask(page, path, { query, body, parse = JSON.parse } = {}) {
  try {
    const response = parse(await page.source.text(path, query, body));
    if (response.error) page.showError(response.error);
    return response;
  } catch (error) {
    page.showError(error.message);
    return { error: error.message };
  }
}

// Fetch the selected member's details and log, which are not in the history.
export async function fetchDetails(page) {
  const { model, log } = page;
  const member = page.selected.at(-1);
  if (!page.can("agents") || model.now.processes[member] === UNKNOWN) return; // it is not the cluster's
  const name = model.names[member];
  page.details[member] = await ask(page, "member", { query: { name } });
  if (log) {
    const { position = log.position, text = "" } = await ask(page, "log", { query: { name, after: log.position } });
    if (log === page.log) page.log = { position, text: (log.text + text).slice(-LOG_MAX) };
  }
  page.change();
}

export async function saveScenario(page) {
  const { text } = await ask(page, "scenario", { parse: (text) => ({ text }) });
  if (text) download("by-hand.toml", new Blob([text], { type: "application/toml" }));
}
