// Controls that several panels use.
import { html } from "moot/lit.js";
import { SYMBOLS } from "moot/draw/paint.js";
import { STATUSES } from "moot/model/state.js";

const CODE = /`([^`]+)`/g;

// A label with its shortcut key underlined.
export function underlined(label, key) {
  const index = label.toLowerCase().indexOf(key);
  return !key || index < 0 ? label : html`${label.slice(0, index)}<u>${label[index]}</u>${label.slice(index + 1)}`;
}

// All messages of moot mark commands with backticks. A backtick without a partner is text.
export function withCode(sentence) {
  return sentence.split(CODE).map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));
}

// A tooltip cannot have markup, so its commands get quotes.
export function tooltip(sentence) {
  return sentence.replace(CODE, '"$1"');
}

// The shell command that runs an operation.
export function commandFor(operation) {
  const words = operation.split(" ");
  const [verb, members, ...rest] = words.map(quoted);
  const by = rest[0] === "by" ? ` --address ${rest[1]}` : "";
  switch (verb) {
    case "add":
      return `moot cluster add ${members}`;
    case "leave":
      return `moot leave ${members}`;
    case "join":
      return numbersOrNames(words[1] ?? "")
        .map((member) => `moot join ${rest[0]} --address ${quoted(member)}`)
        .join("; ");
    case "force-leave":
      return `moot force-leave ${members}${by}`;
    case "prune":
      return `moot force-leave --prune ${members}${by}`;
    default:
      return `moot chaos ${words.map(quoted).join(" ")}`;
  }
}

// A word as the shell needs it, with quotes if it has a character such as `>`.
function quoted(word) {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

// The single members in a selector such as `1-3,5`.
function numbersOrNames(selector) {
  return selector.split(",").flatMap((item) => {
    const range = item.match(/^(\d+)-(\d+)$/);
    if (!range) return [item];
    const [first, last] = [Number(range[1]), Number(range[2])];
    return Array.from({ length: last - first + 1 }, (_, index) => first + index);
  });
}

// A button that runs an operation. Alt-click copies the operation to the input line instead.
export function operationButton(page, { label, operation, key = "", enabled = true, main = false, hint }) {
  const unsupported = page.details[page.selected.at(-1)]?.unsupported?.[operation.split(" ")[0]];
  const reason = unsupported && tooltip(unsupported);
  const title = reason ?? (enabled ? undefined : hint) ?? `${commandFor(operation)}${key && `   (${key})`}`;
  const click = (event) => (event.altKey ? page.edit(operation) : page.run(operation));
  const edit = (event) => {
    event.preventDefault();
    page.edit(operation);
  };
  return html`<button
    class="button ${main ? "main" : ""}"
    title=${title}
    ?disabled=${!enabled || Boolean(unsupported)}
    @click=${click}
    @contextmenu=${edit}
  >
    ${underlined(label, key)}
  </button>`;
}

export function badge(code, symbol = SYMBOLS[code] || "!") {
  return html`<b class="badge ${STATUSES[code] || "event"}" aria-hidden="true">${symbol}</b>`;
}
