// Copies commands and refreshes pages. Everything else works without JavaScript.
const notice = document.querySelector("#notice")
const main = () => document.querySelector("main")

document.addEventListener("click", async ({ target }) => {
  if (!target.dataset.copy) return
  await navigator.clipboard.writeText(target.dataset.copy)
  notice.textContent = "Copied."
})

// A redrive starts with the limits of its preview, so changed ones must be previewed first.
document.addEventListener("input", () => document.querySelector("#start")?.setAttribute("disabled", ""))

async function refresh() {
  const response = await fetch(location.href)
  const page = new DOMParser().parseFromString(await response.text(), "text/html")
  if (!response.ok) throw new Error(page.querySelector("p").textContent)
  const focused = main().contains(document.activeElement) && document.activeElement.outerHTML
  notice.textContent = page.title === document.title ? "" : `Now: ${page.title.split(/[:·]/)[0]}`
  document.title = page.title
  main().replaceWith(page.querySelector("main"))
  Array.from(main().querySelectorAll("a, button")).find(one => one.outerHTML === focused)?.focus({ preventScroll: true })
}

async function keepFresh() {
  while (main().dataset.refresh) {
    await new Promise(resolve => setTimeout(resolve, 1000 * main().dataset.refresh))
    if (document.hidden || !document.querySelector("#refresh").checked) continue
    await refresh().catch(error => {
      notice.textContent = `Out of date: ${error instanceof TypeError ? "the command has ended." : error.message}`
      main().classList.add("stale")
    })
  }
}

keepFresh()
