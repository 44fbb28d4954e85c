// The page's address. It alone decides which run is shown, so that Back, Forward and a reload show what it says.

export function addressOf(run) {
  return `?${new URLSearchParams({ run })}`;
}

// Show the run and the time that the address names.
export async function followAddress(page) {
  const run = new URLSearchParams(location.search).get("run") ?? "";
  if (run !== page.wanted) page.loading = page.load(run);
  await page.loading;
  followLink(page, location);
}

// A link such as #t=4.5 leads to that time.
export function followLink(page, { hash }) {
  if (!hash.startsWith("#t=")) return;
  page.seek(Number(hash.slice(3)) || 0);
  page.showTab("views");
}
