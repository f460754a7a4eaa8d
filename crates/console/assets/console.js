// The interactive parts of the console. Pages can be read without this script.
//
// It inserts only markup that the node has rendered, apart from the editors.

const $ = (selector, within = document) => within.querySelector(selector);
const $$ = (selector, within = document) => [...within.querySelectorAll(selector)];

/** The number of rows on a page, and in the live tail. */
const ROWS_MAX = 50;
const RECONNECT_DELAY_MS = 1000;

// --- times, URLs and partial updates --------------------------------------------------------

/** Formats a date in the browser's time zone, as 2026-01-31T12:00:00.000. */
function localTime(time) {
  const shifted = new Date(time - time.getTimezoneOffset() * 60_000);
  return shifted.toISOString().slice(0, -1);
}

function localizeTimes(within) {
  for (const element of $$("time", within)) {
    const time = new Date(element.dateTime);
    if (!isNaN(time)) element.textContent = localTime(time).replace("T", " ");
  }
}

/** Returns the URL of this page with some parameters replaced. An empty value removes a parameter. */
function urlWith(changes) {
  const url = new URL(location);
  for (const [name, value] of Object.entries(changes)) {
    if (value) url.searchParams.set(name, value);
    else url.searchParams.delete(name);
  }
  return url;
}

function parseMarkup(markup) {
  const template = document.createElement("template");
  template.innerHTML = markup;
  localizeTimes(template.content);
  return template.content;
}

/** Makes `current` equal to `wanted`. Unchanged nodes keep their focus, selection and scroll position. */
function patch(current, wanted) {
  if (current.isEqualNode(wanted)) return;

  // Shallow clones compare only the tag and the attributes, or the text.
  if (!current.cloneNode().isEqualNode(wanted.cloneNode())) {
    current.replaceWith(wanted);
    return;
  }

  const currentChildren = [...current.childNodes];
  const wantedChildren = [...wanted.childNodes];
  for (const [index, child] of wantedChildren.entries()) {
    if (index < currentChildren.length) patch(currentChildren[index], child);
    else current.append(child);
  }
  for (const child of currentChildren.slice(wantedChildren.length)) child.remove();
}

/** Updates the footer and the elements that match `selector` from new markup, by their ids. */
function updateFrom(markup, selector) {
  for (const element of $$(`${selector}, #as-of`, parseMarkup(markup))) {
    const current = document.getElementById(element.id);
    if (current) patch(current, element);
  }
}

// --- live updates ---------------------------------------------------------------------------

/**
 * Passes server-sent events of one type to `onMessage`, and reconnects after errors.
 * A hidden tab disconnects, because browsers allow only six connections to a host without TLS.
 */
function subscribe(getUrl, type, onMessage) {
  const offlineNotice = $("#offline");
  let source;
  let reconnectTimer;

  async function onError() {
    source.close();
    reconnectTimer = setTimeout(connect, RECONNECT_DELAY_MS);

    // EventSource hides the status. Reload if the session has ended, or if the page no longer exists.
    const response = await fetch(location, { method: "HEAD", headers: { accept: "text/html" } }).catch(() => null);
    if ([401, 403, 404].includes(response?.status)) location.reload();

    for (const link of $$("a", offlineNotice)) link.search = location.search;
    offlineNotice.hidden = false;
  }

  function connect() {
    source?.close();
    clearTimeout(reconnectTimer);
    if (document.hidden) return;

    source = new EventSource(getUrl());
    source.onerror = onError;
    source.addEventListener(type, (message) => {
      offlineNotice.hidden = true;
      onMessage(message);
    });
    // A page is always sent after connecting, but rows are sent only when there are new events.
    if (type === "rows") {
      source.onopen = () => {
        offlineNotice.hidden = true;
      };
    }
  }

  document.addEventListener("visibilitychange", connect);
  connect();
}

// --- searches -------------------------------------------------------------------------------

/** Cancels the search that is running. */
let runningSearch;

/** Adds the rows of another page to those that are shown. */
function appendRows(page) {
  const table = $("#found table", page);
  if (!table) return;
  const lastTable = $$("#found table").pop();
  if (lastTable?.tHead.isEqualNode(table.tHead)) lastTable.tBodies[0].append(...table.tBodies[0].rows);
  else $("#found").append(table.parentNode);
}

function showSearching(isSearching) {
  for (const link of $$("#searching a")) link.hidden = isSearching;
  for (const button of $$("#searching button")) button.hidden = !isSearching;
}

/** Requests the following pages of a search until this page is full or the search is complete. */
async function continueSearch() {
  runningSearch?.abort();
  runningSearch = new AbortController();
  const { signal } = runningSearch;
  const isFull = () => $$("#found tbody tr").length >= ROWS_MAX;
  const total = $("#searching progress")?.max;

  while ($("#searching a") && !isFull()) {
    showSearching(true);
    const url = $("#searching a").href;
    const markup = await fetch(`${url}&partial=true`, { signal })
      .then((response) => (response.ok ? response.text() : null))
      .catch(() => null);
    if (signal.aborted) return;
    if (!markup) {
      // Navigate, so that the error is displayed.
      location.assign(url);
      return;
    }
    // The live tail can fill the page meanwhile. These rows would then follow a gap.
    if (isFull()) break;

    const page = parseMarkup(markup);
    appendRows(page);
    if (!new URL(location).searchParams.get($("#found").dataset.param)) $("#pages a:not([rel])", page)?.remove();
    $("#pages").replaceWith($("#pages", page));
    $("#nothing").hidden = $("#nothing", page).hidden || Boolean($("#found tbody tr"));

    // Each page reports the progress within its own range, which is what the previous one has left.
    const status = $("#searching", page);
    const progress = $("progress", status);
    if (progress) {
      const remaining = progress.max - progress.value;
      progress.max = total;
      progress.value = total - remaining;
    }
    // The button stays, so that it keeps the focus and cannot miss a click.
    const stop = $("#searching button");
    $("button", status)?.remove();
    if (!status.firstChild) break;
    while (stop.previousSibling) stop.previousSibling.remove();
    stop.before(...status.firstChild.childNodes);
  }
  $("#searching")?.replaceChildren();
}

function controlSearchOnClick(event) {
  if (event.target.matches("#searching button")) {
    runningSearch.abort();
    showSearching(false);
    $("#searching a").focus();
  } else if (event.target.matches("#searching a")) {
    event.preventDefault();
    continueSearch();
    $("#searching button")?.focus();
  }
}

// --- the live tail --------------------------------------------------------------------------

/** Starts the live tail of the log, and returns a function that pauses it. */
function startTail() {
  const tableBody = $("#log tbody");
  let lastPosition = $("#log").dataset.tail;
  let pendingRows = [];
  let pendingCount = 0;
  let totalCount = 0;
  let isPaused = false;

  function dropOldestRows() {
    if (tableBody.rows.length <= ROWS_MAX) return;
    while (tableBody.rows.length > ROWS_MAX) tableBody.lastChild.remove();

    // The next page starts just before the oldest remaining row.
    const oldestPosition = Number($("a", tableBody.lastChild).pathname.split("/").pop());
    const link = $(".pager a") ?? $(".pager").appendChild(document.createElement("a"));
    link.href = urlWith({ from: String(oldestPosition - 1) });
    link.className = "button";
    link.rel = "next";
    link.textContent = "Next page";
  }

  function render() {
    $("#pause").textContent = isPaused ? "Resume" : "Pause";
    $("#passed").textContent = isPaused
      ? `Paused · ${pendingCount.toLocaleString("en")} new`
      : `Live · ${totalCount.toLocaleString("en")} new`;
    if (isPaused || pendingRows.length === 0) return;

    $("#nothing").hidden = true;
    tableBody.prepend(parseMarkup(pendingRows.join("")));
    pendingRows = [];
    pendingCount = 0;
    dropOldestRows();
  }

  function setPaused(paused) {
    isPaused = paused;
    render();
  }

  function onRows(message) {
    const { count, rows, asOf } = JSON.parse(message.data);
    lastPosition = message.lastEventId;
    pendingRows = [...rows, ...pendingRows].slice(0, ROWS_MAX);
    pendingCount += count;
    totalCount += count;
    updateFrom(asOf, "#as-of");
    render();
  }

  $("#pause").onclick = () => setPaused(!isPaused);
  subscribe(() => urlWith({ after: lastPosition }), "rows", onRows);
  return () => setPaused(true);
}

// --- time travel ----------------------------------------------------------------------------

function startTimeTravel() {
  const slider = $("#slider");
  const field = $("#exact");
  let wantedUrl;
  let isLoading = false;

  function showTime(time) {
    field.value = time ? localTime(time) : "";
    slider.ariaValueText = field.value || "now";
  }

  /** Shows the stream at a point in time, or at present if `time` is null. */
  async function travelTo(time) {
    showTime(time);
    runningSearch?.abort();
    wantedUrl = urlWith({ at: time?.toISOString(), ms: null, utc: null, from: null });

    // Send one request at a time, always for the latest position of the slider.
    if (isLoading) return;
    isLoading = true;
    let shownUrl;
    while (shownUrl !== wantedUrl) {
      shownUrl = wantedUrl;
      const markup = await fetch(shownUrl)
        .then((response) => (response.ok ? response.text() : null))
        .catch(() => null);
      if (!markup) {
        // Navigate, so that the error is displayed.
        location.assign(shownUrl);
        return;
      }
      updateFrom(markup, "#events, #state, #moment, #export");
    }
    isLoading = false;
    history.replaceState(null, "", wantedUrl);
    continueSearch();
  }

  // The node has filled the field in UTC.
  showTime(field.value ? new Date(`${field.value}Z`) : null);

  slider.oninput = () => travelTo(slider.value === slider.max ? null : new Date(slider.valueAsNumber));
  field.form.onsubmit = (event) => {
    event.preventDefault();
    const entered = new Date(field.value);
    const time = entered < new Date() ? entered : null;
    slider.value = time?.getTime() ?? slider.max;
    travelTo(time);
  };
}

// --- editors --------------------------------------------------------------------------------

/** Replaces the text areas by editors. Each is a text area too, so forms and labels work as before. */
async function startEditors() {
  const library = await import("./editor.js");
  // Tab moves the focus as it does everywhere else, and Ctrl+Enter runs a statement.
  const keymap = { ...library.defaultKeymap };
  for (const key of ["Tab", "8+Tab", "Mod+Enter"]) delete keymap[key];

  for (const plain of $$("textarea[data-language]")) {
    const editor = library.createEditor(
      null,
      { language: plain.dataset.language, value: plain.value, wordWrap: true },
      library.editorCommands(keymap),
      library.editHistory(),
      library.matchBrackets(),
      library.highlightBracketPairs(),
    );
    const { container, textarea } = editor;
    textarea.name = plain.name;
    textarea.ariaLabel = plain.labels[0].firstChild.textContent;
    container.style.setProperty("--rows", plain.rows);

    // The reader may have started to type while the library was loading.
    const hasFocus = document.activeElement === plain;
    textarea.setSelectionRange(plain.selectionStart, plain.selectionEnd);
    plain.replaceWith(container);
    if (hasFocus) textarea.focus();
  }
}

// --- the SQL form ---------------------------------------------------------------------------

function startQueryForm() {
  const form = $("#query");
  const result = $("#result");
  let running;

  /** Makes the address of this page, and the link in the result, lead to the statement that has run. */
  function updateLinks() {
    const link = $("#share");
    link?.setAttribute("href", link.search.replace(/view=\w+$/, `view=${form.elements.view.value}`));
    history.replaceState(null, "", link?.href ?? location.pathname);
  }

  function showRunning(isRunning) {
    $("#cancel").hidden = !isRunning;
    result.ariaBusy = String(isRunning);
  }

  async function run() {
    // The node cancels a statement when its request is aborted.
    running?.abort();
    running = new AbortController();
    const { signal } = running;
    showRunning(true);

    const body = new URLSearchParams(new FormData(form));
    const markup = await fetch(`${form.action}?partial=true`, { method: "POST", body, signal })
      .then((response) => response.text())
      .catch(() => "");
    if (signal.aborted) return;
    const newResult = $("#result", parseMarkup(markup));
    if (!newResult) {
      // The session has ended, or the node cannot be reached. Let the browser display that.
      form.submit();
      return;
    }
    result.replaceChildren(...newResult.childNodes);
    showRunning(false);
    if ($("[name=view]", result)) updateLinks();
  }

  form.onsubmit = (event) => {
    // The browser handles a download.
    if (event.submitter?.name === "format") return;
    event.preventDefault();
    run();
  };
  form.onkeydown = (event) => {
    if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    run();
  };
  $("#cancel").onclick = () => {
    running.abort();
    showRunning(false);
    // The previous result must not pass for that of this statement.
    result.textContent = "The statement was stopped.";
  };
  result.onchange = updateLinks;
}

// --- buttons and keys -----------------------------------------------------------------------

async function copyOnClick({ target }) {
  if (!target.matches("[data-copy]")) return;
  getSelection().selectAllChildren(target.previousSibling);
  // Browsers provide the clipboard only over TLS and loopback.
  await navigator.clipboard?.writeText(target.previousSibling.textContent);
  target.textContent = navigator.clipboard ? "Copied" : "Selected";
  setTimeout(() => (target.textContent = "Copy"), 1500);
}

function moveFocus(step) {
  pauseTail?.();
  const rows = $$("tbody tr:has(a), .flow a");
  const current = rows.findIndex((row) => row.contains(document.activeElement));
  const row = rows[Math.max(0, current + step)];
  if (!row) return;
  // A row of the flow diagram is itself a link.
  const link = $("a", row) ?? row;
  link.focus();
}

const SHORTCUTS = {
  "/": () => $("#search")?.focus(),
  "?": () => $("#keys").togglePopover(),
  j: () => moveFocus(1),
  k: () => moveFocus(-1),
};

function onKeyDown(event) {
  // By default, Enter would press the first button of the form, which is "Preview".
  if (event.key === "Enter" && event.target.matches("#preview input")) {
    event.preventDefault();
    $("[name=confirm]").click();
  }

  const isTyping = event.target.matches("input, textarea, select");
  const hasModifier = event.ctrlKey || event.metaKey || event.altKey;
  const shortcut = SHORTCUTS[event.key];
  if (isTyping || hasModifier || !shortcut) return;
  event.preventDefault();
  shortcut();
}

// --- startup --------------------------------------------------------------------------------

localizeTimes(document);

// A reload must not show the confirmation of an action again.
if (new URL(location).searchParams.has("done")) history.replaceState(null, "", urlWith({ done: null }));

if ($("[data-live]")) {
  const onPage = (message) => updateFrom(message.data, "[data-live]");
  subscribe(() => location, "page", onPage);
}
const pauseTail = $("[data-tail]") ? startTail() : null;
if ($("#slider")) startTimeTravel();
if ($("#query")) startQueryForm();
if ($("textarea")) startEditors();
continueSearch();

// Scroll to the preview of an action, unless there is an error above it.
if (!$(".action > [role=alert]")) $("#preview")?.scrollIntoView({ block: "nearest" });
// Continue the search for an event id automatically.
if ($("[data-follow]")) location.replace($("[data-follow]").href);

document.addEventListener("click", copyOnClick);
document.addEventListener("click", controlSearchOnClick);
document.addEventListener("keydown", onKeyDown);
