// Conveniences: copying, counting a selection, and refreshing. Everything else works without JavaScript.
const one = (selector, within = document) => within.querySelector(selector)
const all = (selector, within = document) => Array.from(within.querySelectorAll(selector))
const say = text => { one("#notice").textContent = text }

function sayBriefly(text) {
  say(text)
  setTimeout(() => one("#notice").textContent === text && say(""), 4000)
}

document.addEventListener("click", async ({ target }) => {
  if (!target.dataset.copy) return
  await navigator.clipboard.writeText(target.dataset.copy).then(
    () => sayBriefly("Copied."),
    () => sayBriefly("The browser does not allow copying. Select the command instead."),
  )
})

document.addEventListener("keydown", event => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.matches("input, select")) return
  event.preventDefault()
  one("header [name=id]").focus()
})

// A search scans tables, which can take a while.
one("[role=search]").addEventListener("submit", () => say("Searching…"))
addEventListener("pagehide", () => say(""))

// The estimate and the command are for the previewed limits, so changing a limit requires a new preview.
one("#limits")?.addEventListener("input", () => one("#start").setAttribute("disabled", ""))

// --- Selection: checkboxes on this page, and hidden fields for those on other pages ---

function countSelection() {
  if (!one("#selection")) return
  const boxes = all("#selection tbody [type=checkbox]")
  const here = boxes.filter(box => box.checked).length
  const elsewhere = all("#selection [data-elsewhere]").length
  one("#selected").textContent = `${here + elsewhere} selected${elsewhere ? `, ${elsewhere} on other pages` : ""}`
  for (const button of all("[data-needs-selection]")) button.disabled = !(here + elsewhere)
  if (one("#retry")) one("#retry").disabled = !(elsewhere || one("#selection tr:not([data-scheduled]) :checked"))
  Object.assign(one("#select-page"), { checked: here === boxes.length, indeterminate: here > 0 && here < boxes.length })
  one("#select-page").parentElement.hidden = false
}

one("#selection")?.addEventListener("change", ({ target }) => {
  if (target.id === "select-page") for (const box of all("#selection tbody [type=checkbox]")) box.checked = target.checked
  countSelection()
})
addEventListener("pageshow", countSelection)

// --- Relative times, worded as in formats.py ---

const UNITS = [[86400, "day", 2], [3600, "hour", 2], [60, "minute", 1]]
const relative = new Intl.RelativeTimeFormat("en")

function updateTimes() {
  for (const time of all("time")) {
    const seconds = (Date.parse(time.dateTime) - Date.now()) / 1000
    const [size, unit] = UNITS.find(([size, , least]) => Math.abs(seconds) >= least * size) ?? []
    time.textContent = unit ? relative.format(Math.trunc(seconds / size), unit) : seconds > 5 ? "in less than a minute" : "just now"
  }
}

setInterval(updateTimes, 15000)

// --- Refreshing ---

const CONTROLS = "main :is(a, button, summary, input, .command code, pre)"  // the last two if they scroll
// Identifies a control or <details> element across refreshes, even if its numbers or the snapshot change.
const identity = element =>
  [element.tagName, element.closest("[data-key]")?.dataset.key, element.dataset.copy, element.textContent.replace(/\d+/g, "")].join()

async function refresh() {
  const response = await fetch(one("main").dataset.source ?? location.href)
  const page = new DOMParser().parseFromString(await response.text(), "text/html")
  if (!response.ok) throw new Error(one("main p", page)?.textContent ?? response.statusText)
  const focused = document.activeElement.matches(CONTROLS) && identity(document.activeElement)
  const unfolded = all("main details[open] > summary").map(identity)
  const [before, now] = [document, page].map(({ title }) => title.split(/[:·]/)[0])
  if (one(".stale")) say("")
  if (before !== now) sayBriefly(`Now: ${now}`)
  document.title = page.title
  one("main").replaceWith(one("main", page))
  for (const summary of all("main summary")) summary.parentElement.open = unfolded.includes(identity(summary))
  all(CONTROLS).find(control => identity(control) === focused)?.focus({ preventScroll: true })
}

async function keepFresh() {
  while (one("main").dataset.refresh) {
    await new Promise(resolve => setTimeout(resolve, 1000 * one("main").dataset.refresh))
    if (document.hidden || !one("#refresh").checked || String(getSelection())) continue
    await refresh().catch(error => {
      say(`Out of date: ${error instanceof TypeError ? "the command has ended." : error.message}`)
      one("main").classList.add("stale")
    })
  }
}

keepFresh()
