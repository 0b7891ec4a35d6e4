// The server renders and escapes all HTML. This script moves parts of it into the page, and handles keys.

const PAGE_ROWS = 50;
const LIVE_ROWS_MAX = 500;
const LATE_MS = 3000;
const POSITIONS = { offset: "1200", shift: "-100", time: "15m or 2026-03-01 12:00", datetime: "15m or 2026-03-01 12:00" };

const find = (selector, root = document) => root.querySelector(selector);
const findAll = (selector, root = document) => [...root.querySelectorAll(selector)];
const element = (name, properties) => Object.assign(document.createElement(name), properties);
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

function on(type, selector, handle) {
  document.addEventListener(type, (event) => {
    const target = event.target.closest?.(selector);
    if (target) handle(target, event);
  });
}

/** Returns a response with its part of a page or, after a failure, with a notice of the cause. */
async function request(url, options) {
  const notice = (textContent) => element("p", { className: "notice bad", role: "alert", textContent });
  try {
    const response = await fetch(url, { ...options, headers: { "x-fragment": "1" } });
    const { content } = element("template", { innerHTML: await response.text() });
    showTimes(content);
    return response.ok ? { response, part: content } : { response, problem: notice(content.textContent) };
  } catch {
    return { problem: notice("The console does not answer, so this page may be out of date.") };
  }
}

async function load(url) {
  const { part, problem } = await request(url);
  find("#outage").replaceChildren(problem ?? "");
  return part;
}

function setParameter(name, value) {
  const url = new URL(location);
  if (value) url.searchParams.set(name, value);
  else url.searchParams.delete(name);
  history.replaceState(null, "", url);
}

// ---- times: the server writes UTC, and a person may prefer that to the browser's zone

const isUtc = () => localStorage.getItem("rafka-zone") === "UTC";
const minutesAhead = (date) => (isUtc() ? 0 : -date.getTimezoneOffset());

/** Returns the offset of a moment in the chosen zone, such as +01:00. */
function offsetText(date) {
  const minutes = minutesAhead(date);
  return (minutes < 0 ? "-" : "+") + new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
}

function showTimes(root) {
  for (const time of findAll("time", root)) {
    const date = new Date(time.dateTime);
    if (isNaN(date)) continue;
    time.textContent = new Date(+date + minutesAhead(date) * 60_000).toISOString().replace("T", " ").replace("Z", "");
    time.title = time.dateTime;
  }
  findAll("[data-zone]", root).forEach((label) => (label.textContent = isUtc() ? "UTC" : "local"));
}
on("click", "#zone", () => {
  localStorage.setItem("rafka-zone", isUtc() ? "local" : "UTC");
  showTimes(document);
});

/** Gives a typed or picked time its offset, so that a link means the same moment to everybody. */
function withOffset(text) {
  const parts = text.trim().match(/^(\d{4})-?(\d\d)-?(\d\d)(?:\D(\d\d)(?::?(\d\d)(?::?(\d\d)(?:[.,](\d+))?)?)?)?$/);
  if (!parts) return text;
  const [, year, month, day, hour = "00", minute = "00", second, fraction] = parts;
  const time = `${hour}:${minute}${second ? `:${second}` : ""}${fraction ? `.${fraction}` : ""}`;
  const date = new Date(`${year}-${month}-${day}T${time}`);
  return isNaN(date) ? text : `${year}-${month}-${day} ${time}${offsetText(date)}`;
}
on("change", "[type=datetime-local]", (picker) => (find("[data-for]", picker.form).value = withOffset(picker.value)));

/** Does the same for the times with which a filter compares the records' timestamps. */
const filterWithOffsets = (filter) =>
  filter.replace(/(?<=(?:^|[\s(])timestamp\s*[=!<>]=?\s*)(?:"([^"]*)"|'([^']*)'|(\d{4}-[\d:T.-]+)(?![^\s)]))/g, (whole, ...texts) => {
    const time = texts.find((text) => text !== undefined);
    return withOffset(time) === time ? whole : `"${withOffset(time)}"`;
  });
on("submit", "form", (form) => {
  findAll("[data-for]", form).forEach((input) => (input.value = withOffset(input.value)));
  findAll("[name=filter]", form).forEach((input) => (input.value = filterWithOffsets(input.value)));
});

// ---- parts that refresh themselves, unless a person is working in them

/** Returns the function that notes an answer. Without one in time, the region says that its figures are old. */
function watchAge(region) {
  let timer;
  return (dueMs) => {
    clearTimeout(timer);
    region.classList.remove("stale");
    timer = setTimeout(() => region.classList.add("stale"), dueMs + LATE_MS);
  };
}

async function refresh(region) {
  const noteAnswer = watchAge(region);
  noteAnswer(region.dataset.seconds * 1000);
  const isInUse = () => find(":focus-visible, :active", region) || !getSelection().isCollapsed;
  for (let pause = region.hasAttribute("data-now") ? 0 : region.dataset.seconds * 1000; ; ) {
    await sleep(pause);
    const began = performance.now();
    const fresh = document.hidden ? null : (await load(region.dataset.refresh))?.getElementById(region.id);
    const isOutdated = fresh && fresh.innerHTML !== region.innerHTML;
    region.classList.toggle("paused", Boolean(isOutdated && isInUse()));
    if (isOutdated && !isInUse()) {
      const scrolled = findAll(".scroll", region).map((one) => one.scrollLeft);
      region.replaceChildren(...fresh.childNodes);
      findAll(".scroll", region).forEach((one, index) => (one.scrollLeft = scrolled[index]));
    }
    pause = Math.max(region.dataset.seconds * 1000, Math.min(10 * (performance.now() - began), 20_000));
    if (fresh) noteAnswer(pause + performance.now() - began);
  }
}
findAll("[data-refresh]").forEach(refresh);

// ---- the record browser

on("click", "tr.record", async (row, event) => {
  if (event.ctrlKey || event.metaKey || (!event.target.closest("a") && !getSelection().isCollapsed)) return;
  const link = find("a", row);
  if ((event.target.closest("a") ?? link) !== link) return;
  event.preventDefault();
  link.ariaExpanded = link.ariaExpanded !== "true";
  if (link.ariaExpanded === "false") return row.nextElementSibling.remove();
  const cell = element("td", { colSpan: row.cells.length });
  row.insertAdjacentElement("afterend", element("tr", { className: "opened" })).append(cell);
  cell.append((await load(link.href)) ?? "");
});

let search = null;

/** Appends the next records. A search goes on until it has a page of them, or is stopped. */
async function loadMore() {
  if (search) return void (search.isStopped = true);
  search = { isStopped: false };
  for (let count = 0; !search.isStopped; ) {
    const link = find("#more a");
    const label = link.textContent;
    link.textContent = "Stop";
    const part = await load(link.href);
    link.textContent = label;
    if (!part) break;
    const rows = findAll("tr.record", part);
    const hadFocus = document.activeElement === link;
    find(".records tbody").append(...rows);
    find("#more").replaceWith(find("#more", part));
    if (hadFocus) find("#more a")?.focus({ preventScroll: true });
    if ((count += rows.length) >= PAGE_ROWS || !find("[data-unfinished]")) break;
  }
  search = null;
}
on("click", "#more a", (_, event) => {
  event.preventDefault();
  loadMore();
});
if (find("[data-unfinished]")) loadMore();

async function follow(button) {
  const body = find(".records tbody");
  button.ariaPressed = new URL(location).searchParams.has("live");
  button.onclick = () => {
    button.ariaPressed = button.ariaPressed !== "true";
    setParameter("live", button.ariaPressed === "true" && "on");
  };
  for (let url = button.dataset.tail; ; await sleep(700)) {
    const isWatched = button.ariaPressed === "true" && !document.hidden && !find(".opened");
    const part = isWatched && (await load(url));
    if (!part) continue;
    url = find("table", part).dataset.tail;
    find("#total").textContent = find("table", part).dataset.total;
    find("#outage").append(...findAll(".notice", part));
    const rows = findAll("tr", part);
    rows.forEach((row) => row.classList.add("arrived"));
    body.prepend(...rows);
    if (body.rows.length > LIVE_ROWS_MAX) find("#more").hidden = true; // it would continue after a gap
    while (body.rows.length > LIVE_ROWS_MAX) body.deleteRow(-1);
  }
}
findAll("#live").forEach(follow);

/** Shows the topic's saved filters after a change to their set. They stay in this browser. */
function savedFilters(change) {
  const key = `rafka-filters:${location.pathname}`;
  const filters = new Set(JSON.parse(localStorage.getItem(key)));
  if (change?.(filters)) localStorage.setItem(key, JSON.stringify([...filters]));
  find("#saved").replaceChildren();
  for (const filter of filters) {
    const onclick = () => savedFilters((all) => all.delete(filter));
    find("#saved").appendChild(element("span")).append(
      element("a", { href: `?${new URLSearchParams({ filter })}`, textContent: filter }),
      " ",
      element("button", { type: "button", textContent: "×", ariaLabel: `Forget ${filter}`, onclick }),
    );
  }
}
on("click", "#save", ({ form }) => savedFilters((all) => form.filter.value.trim() && all.add(filterWithOffsets(form.filter.value.trim()))));

on("click", ".fold", (button) => (button.ariaExpanded = button.ariaExpanded !== "true"));
on("click", "[data-fold]", (button) => {
  const unfolds = button.textContent !== "Fold all";
  findAll(".fold", button.closest(".content")).forEach((one, index) => (one.ariaExpanded = unfolds || index === 0));
  button.textContent = unfolds ? "Fold all" : "Unfold all";
});

on("click", "[data-copy]", (button) => {
  // navigator.clipboard is missing on plain HTTP away from loopback.
  const fill = (event) => {
    event.clipboardData.setData("text/plain", JSON.parse(button.dataset.copy));
    event.preventDefault();
  };
  document.addEventListener("copy", fill);
  const label = (button.dataset.label ??= button.textContent);
  button.textContent = document.execCommand("copy") ? "Copied" : "Not copied";
  document.removeEventListener("copy", fill);
  setTimeout(() => (button.textContent = label), 2000);
});

// ---- SQL: the server ends a query when its request is aborted

let runningQuery = null;

on("submit", "#sql", async (form, event) => {
  event.preventDefault();
  runningQuery?.abort();
  const query = (runningQuery = new AbortController());
  const status = (textContent) => element("p", { className: "muted", role: "status", textContent });
  for (const [name, value] of new FormData(form)) setParameter(name, value);
  find("#cancel").hidden = false;
  find("#answer").replaceChildren(status("Running…"));
  const { part, problem } = await request(location.href, { signal: query.signal, cache: "no-store" });
  if (query !== runningQuery) return;
  find("#answer").replaceChildren(query.signal.aborted ? status("The query was cancelled.") : (problem ?? part));
  if (document.activeElement.id === "cancel") form.query.focus();
  find("#cancel").hidden = true;
});
on("click", "#cancel", () => runningQuery.abort());
addEventListener("pagehide", () => runningQuery?.abort());
on("keydown", "#sql textarea", ({ form }, event) => {
  if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) form.requestSubmit();
});

// ---- forms

function showPositions() {
  for (const input of findAll("[data-for]")) {
    input.placeholder = POSITIONS[input.form.elements[input.dataset.for].value] ?? "";
    const box = input.closest(".position");
    input.disabled = box.hidden = !input.placeholder;
    find("[type=datetime-local]", box).hidden = input.placeholder !== POSITIONS.time;
    input.required = true;
  }
}
on("change", "select", showPositions);
on("change", "[data-choice] select", (select) => {
  const together = findAll("select", select.closest(".choice"));
  together.slice(together.indexOf(select) + 1).forEach((later) => (later.disabled = true)); // they belong to the old choice
  chooseSchema(select.form, [select.name.split("_")[0]], false).then(() => find(`[data-choice] [name=${select.name}]`)?.focus());
});
on("submit", "[data-choice]", (form, event) => {
  event.preventDefault();
  chooseSchema(form, ["key", "value"], true);
});

/** Replaces the forms by those for other schemas of these sides, and keeps what the person has typed or chosen. */
async function chooseSchema(form, sides, wantsSample) {
  const url = `${form.action}?${new URLSearchParams(new FormData(form))}`;
  findAll("select", form).forEach((select) => (select.disabled = false));
  const fresh = (await load(url))?.getElementById("forms");
  if (!fresh || !form.isConnected) return;
  for (const field of findAll("#forms [method=post] [name]:not([type=hidden])")) {
    const proposal = find(`[name=${field.name}]`, fresh);
    const { side, sample } = field.dataset;
    const isTyped = sample !== undefined && field.value && field.value !== sample && !(wantsSample && proposal.value);
    if (isTyped || !sides.includes(side)) proposal?.replaceWith(field);
  }
  find("#forms").replaceWith(fresh);
}
on("change", "[data-megabytes]", (input) => {
  const isTooLarge = input.files[0]?.size > input.dataset.megabytes * 1e6;
  input.setCustomValidity(isTooLarge ? `Send a file above ${input.dataset.megabytes} MB with rafka produce --file.` : "");
});
on("input", "dialog form", (form) => find(".notice", form)?.remove()); // it was about other contents
on("submit", "form[method=post]", (form, event) => {
  if (form.ariaBusy) return event.preventDefault(); // a double click must not produce twice
  form.ariaBusy = "true";
  if (!form.closest("dialog")) return;
  event.preventDefault();
  submitDialog(form, event.submitter);
});

/** Sends a dialog's form, and keeps the dialog open with its contents if that is refused or only a trial. */
async function submitDialog(form, button) {
  const { response, part, problem } = await request(form.action, { method: "POST", body: new FormData(form, button) });
  if (response?.redirected) return location.assign(response.url);
  if (response?.ok && button?.name !== "trial") return form.submit(); // nothing has changed yet: the answer is a page that asks
  find(".notice", form)?.remove();
  form.prepend(problem ?? part);
  form.ariaBusy = null;
}
addEventListener("pageshow", () => {
  findAll("form").forEach((form) => (form.ariaBusy = null));
  showPositions();
});
on("click", "[data-open]", (button) => document.getElementById(button.dataset.open).showModal());
on("click", "[data-close]", (button) => button.closest("dialog").close());
on("click", "[data-back]", () => history.back());
on("click", "#theme", () => {
  const { dataset } = document.documentElement;
  const isDark = dataset.theme ? dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  dataset.theme = isDark ? "light" : "dark";
  document.cookie = `rafka-theme=${dataset.theme}; path=/; max-age=31536000; samesite=lax`;
});

// ---- keys

let isAfterG = false;
on("keydown", "body", (_, event) => {
  const { key } = event;
  if (event.target.closest("input, textarea, select, dialog") || event.ctrlKey || event.metaKey || event.altKey) return;
  if (isAfterG) findAll("[data-key]").find((link) => link.dataset.key === key)?.click();
  else if (key === "?") find("#keys").showModal();
  else if (key === "/") {
    find("[type=search]")?.focus();
    event.preventDefault();
  } else if (key === "j" || key === "k") {
    const links = findAll("td:first-child > a");
    links[Math.max(0, links.indexOf(document.activeElement) + (key === "j" ? 1 : -1))]?.focus();
  }
  isAfterG = key === "g" && !isAfterG;
});

showPositions();
showTimes(document);
if (location.search.includes("done=")) setParameter("done", null);
find(".side nav")?.scrollTo({ left: (find(".side [aria-current]")?.offsetLeft ?? 0) - 120 });
if (find("#saved")) savedFilters();
