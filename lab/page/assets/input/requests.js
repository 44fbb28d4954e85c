// The requests of a served page. `ask` and `follow` show their errors.
import { download } from "moot/input/storage.js";
import { NO_RESPONSE } from "moot/model/source.js";
import { UNKNOWN } from "moot/model/state.js";

const LOG_MAX = 20_000; // characters
const QUIET = 0.5; // seconds without records, after which late ones are sorted in
const REORDER_MAX = 50_000; // records; more would take too long to sort
const SILENCE_MAX = 5000; // milliseconds; the server sends its time once a second
const RUNS_INTERVAL = 2000; // milliseconds
const READING_TIME = 3000; // milliseconds for which a failed request is shown, even if the server responds again

// Add new records to the page as they arrive. The page is live only while it hears from the server.
export async function follow(page) {
  const { model, player, header } = page;
  let timer;
  const onSilence = () => {
    player.live = false;
    page.change();
  };
  const heard = (now) => {
    clearTimeout(timer);
    timer = setTimeout(onSilence, SILENCE_MAX);
    player.live = true;
    player.syncClock(now);
    if (page.error === NO_RESPONSE && performance.now() - page.errorAt > READING_TIME) page.showError("");
    page.change();
  };
  const onRecords = (records) => {
    model.add(records);
    if (records.some(({ t }) => t === "command" || t === "life")) page.operations.refresh();
    heard(model.end);
  };
  const onTime = ({ now, ...fields }) => {
    Object.assign(header, fields);
    heard(now);
    if (!model.hasLateRecords || now - model.end < QUIET || model.records.length > REORDER_MAX) return;
    model.reorder();
    page.relayout();
  };
  heard(header.now);
  try {
    await page.source.follow(header.position, { onRecords, onTime, onSilence });
  } catch (error) {
    onSilence();
    page.showError(error.message);
  }
}

// Keep the choice of recorded runs up to date. The displayed run needs no server, so errors are not shown.
export async function followRuns(page) {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, RUNS_INTERVAL));
    const runs = document.hidden ? null : await page.source.text("runs").then(JSON.parse, () => null);
    if (!runs || runs.join("/") === page.header.runs.join("/")) continue;
    page.header.runs = runs;
    page.change();
  }
}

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
    const tail = await ask(page, "log", { query: { name, after: log.position } });
    if (log === page.log && !tail.error) {
      const text = log.text + tail.text;
      page.log = { ...tail, text: text.slice(-LOG_MAX), isCut: log.isCut || tail.is_cut || text.length > LOG_MAX };
    }
  }
  page.change();
}

export async function saveScenario(page) {
  const { text } = await ask(page, "scenario", { parse: (text) => ({ text }) });
  if (text) download("by-hand.toml", new Blob([text], { type: "application/toml" }));
}
