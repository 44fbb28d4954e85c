// The tab "Checks" of a served run. Its HTML is from the run's report; see `_verdicts` in report.py.

const TAGS = "a b code dd details div dl dt h1 li p small summary ul".split(" ");
const ATTRIBUTES = { id: /^verdicts-title$/, class: /^wrong$/, href: /^#t=[\d.]+$/, title: /^/ };

// Replace the section of the previous run. Without `markup`, there is none.
export function showChecks(markup) {
  document.getElementById("verdicts")?.remove();
  if (!markup) return;
  const source = new DOMParser().parseFromString(markup, "text/html").querySelector("section");
  const section = Object.assign(document.createElement("section"), { id: "verdicts", ariaLabel: "Checks" });
  section.append(...[...source.childNodes].map(harmless));
  document.querySelector("aside").before(section);
}

// A report may come from anywhere, so copy only what moot writes. Of other elements, only the text remains.
function harmless(node) {
  if (!TAGS.includes(node.localName)) return node.textContent;
  const copy = document.createElement(node.localName);
  for (const [name, pattern] of Object.entries(ATTRIBUTES)) {
    const value = node.getAttribute(name);
    if (value !== null && pattern.test(value)) copy.setAttribute(name, value);
  }
  copy.append(...[...node.childNodes].map(harmless));
  return copy;
}
