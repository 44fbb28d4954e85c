// Source: loads the history, either embedded in the page or from a server, and sends operations.

const RETRY_SECONDS = 1;
const TOKEN = /^#[0-9a-f]{32}$/;

export class Source {
  constructor() {
    this.embedded = document.getElementById("history")?.textContent;
    this.logs = []; // the log lines of a recorded run, in time order
    // A new cluster's URL differs only after the #, so the browser would not reload the page by itself.
    window.addEventListener("hashchange", () => TOKEN.test(location.hash) && location.reload());
    if (!TOKEN.test(location.hash)) return;
    sessionStorage.setItem("token", location.hash.slice(1));
    history.replaceState(null, "", location.pathname); // hide the token
  }

  // The header of the history, and its records.
  async load(run = "") {
    const text = this.embedded
      ? await unpack(this.embedded)
      : await (await this.request(`history?run=${run}`)).text();
    const [header, ...lines] = text
      .trimEnd()
      .split("\n")
      .map((line) => JSON.parse(line));
    this.logs = lines.filter(({ t }) => t === "log");
    return { header, records: lines.filter(({ t }) => t !== "log") };
  }

  async request(path, options = {}) {
    const headers = { "X-Moot-Token": sessionStorage.getItem("token") || "", "Content-Type": "application/json" };
    const response = await fetch(`/v1/ui/${path}`, { ...options, headers });
    if (!response.ok) throw new Error(await response.text());
    return response;
  }

  async get(path) {
    return (await this.request(path)).json();
  }

  async post(path, body) {
    return (await this.request(path, { method: "POST", body: JSON.stringify(body) })).json();
  }

  // Pass new records and the supervisor's time to the callbacks. Reconnect after network errors.
  async follow(position, { onRecords, onTime, onConnected }) {
    for (;;) {
      try {
        const response = await this.request(`stream?after=${position}`);
        onConnected(true);
        for await (const { id, event, data } of events(response.body)) {
          if (event === "now") onTime(Number(data));
          else onRecords(JSON.parse(data));
          position = id || position;
        }
      } catch (error) {
        if (!(error instanceof TypeError)) throw error; // not a network error, but e.g. a rejected token
      }
      onConnected(false);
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
