// Source: loads the history, either embedded in the page or from a server, and sends operations.

export const NO_RESPONSE = "The page's server does not respond.";
const RETRY_SECONDS = 1;
const TOKEN = /^#[0-9a-f]{32}$/;

export class Source {
  constructor() {
    this.embedded = document.getElementById("history")?.textContent;
    // A new cluster's URL differs only after the #, so the browser would not reload the page by itself.
    window.addEventListener("hashchange", () => TOKEN.test(location.hash) && location.reload());
    if (!TOKEN.test(location.hash)) return;
    const token = location.hash.slice(1);
    const isOtherServer = (sessionStorage.getItem("token") ?? token) !== token; // its runs have other names
    sessionStorage.setItem("token", token);
    history.replaceState(null, "", location.pathname + (isOtherServer ? "" : location.search)); // hide the token
  }

  // The header of the history, and its records.
  async load(run) {
    const text = this.embedded ? await unpack(this.embedded) : await this.text("history", { run });
    const [header, ...lines] = text
      .trimEnd()
      .split("\n")
      .map((line) => JSON.parse(line));
    const { logs = [], records = [] } = Object.groupBy(lines, ({ t }) => (t === "log" ? "logs" : "records"));
    return { header, records, logs };
  }

  // A GET request, or a POST request if there is a `body`. Throws a TypeError after a network error.
  async request(path, query = {}, body = undefined) {
    const headers = { "X-Moot-Token": sessionStorage.getItem("token") || "", "Content-Type": "application/json" };
    const options = { headers, method: body ? "POST" : "GET", body: JSON.stringify(body) };
    const response = await fetch(`/v1/ui/${path}?${new URLSearchParams(query)}`, options).catch(() => {
      throw new TypeError(NO_RESPONSE);
    });
    if (!response.ok) throw new Error((await response.text()).trim() || `HTTP ${response.status}`);
    return response;
  }

  async text(path, query, body) {
    return (await this.request(path, query, body)).text();
  }

  // Pass new records and the server's time to the callbacks. Reconnect after network errors.
  async follow(position, { onRecords, onTime, onSilence }) {
    for (;;) {
      try {
        const response = await this.request("stream", { after: position });
        for await (const { id, event, data } of events(response.body)) {
          if (event === "now") onTime(JSON.parse(data));
          else onRecords(JSON.parse(data));
          position = id || position;
        }
      } catch (error) {
        if (!(error instanceof TypeError)) throw error; // not a network error, but e.g. a rejected token
      }
      onSilence();
      await new Promise((resolve) => setTimeout(resolve, RETRY_SECONDS * 1000));
    }
  }
}

async function unpack(text) {
  const packed = Uint8Array.from(atob(text), (char) => char.charCodeAt(0));
  return new Response(new Blob([packed]).stream().pipeThrough(new DecompressionStream("gzip"))).text();
}

// Parse server-sent events by hand, because EventSource cannot send a token.
async function* events(body) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    const texts = (rest + value).split("\n\n");
    rest = texts.pop();
    for (const text of texts) yield Object.fromEntries(text.split("\n").map((line) => line.split(/: (.*)/s)));
  }
}
