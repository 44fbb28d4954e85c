// The tabs of a recorded run. Each has the id of the section that it shows in the main pane.
import { html, nothing } from "moot/lit.js";

export function viewsTitle(model) {
  return model.hasOnlyValues ? "Values" : "Views";
}

// A report opens with the views. It opens with the checks if the run did not pass and the views do not show why.
export function firstTab({ header, violation, model }) {
  const isInViews = violation?.cell || (violation && model.hasOnlyValues);
  const needsWords = header.headline?.mark !== "good" && !isInViews;
  return needsWords && document.getElementById("verdicts") ? "verdicts" : "views";
}

// Tell the style sheet which panels to show.
export function arrangePanels(page) {
  const { dataset } = document.querySelector("main");
  for (const name of ["tab", "enlarged"]) {
    if (page[name]) dataset[name] = page[name];
    else delete dataset[name];
  }
}

export function tabBar(page) {
  if (!page.tab) return nothing;
  const tabs = [
    { id: "views", title: viewsTitle(page.model) },
    { id: "pool", title: "Pool" },
  ];
  if (page.model.values.byName.size && !page.model.hasOnlyValues) tabs.push({ id: "value-list", title: "Values" });
  if (page.logs.length) tabs.push({ id: "logs", title: "Logs" });
  if (document.getElementById("verdicts")) tabs.push({ id: "verdicts", title: "Checks" });
  const tab = ({ id, title }) =>
    html`<button role="tab" aria-controls=${id} aria-selected=${id === page.tab} @click=${() => page.showTab(id)}>
      ${title}
    </button>`;
  return tabs.map(tab);
}
