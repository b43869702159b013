// Waves as files, and networks from files. A saved wave is this page with everything in it: it needs no server.
"use strict";

const files = (() => {
  const text = (address) => kit.request(address);

  /** The page with its styles and scripts inside, and `recorded` for it to play. */
  async function page_with(recorded) {
    let page = await text("/");
    const inside = async (pattern, wrap) => {
      for (const [tag, address] of [...page.matchAll(pattern)]) {
        const part = wrap(await text(address));
        page = page.replace(tag, () => part);
      }
    };
    page = page.replace(/<link rel="icon"[^>]*>/, "<link rel=\"icon\" href=\"data:,\">");
    await inside(/<link rel="stylesheet" href="([^"]+)">/g, (style) => `<style>\n${style}</style>`);
    // Scripts in a page run where they stand: they go to its end.
    const scripts = [...page.matchAll(/<script src="([^"]+)" defer><\/script>\n?/g)];
    // The text `</script>` would end a script, also within its strings; there `<\/` means the same.
    const code = (await Promise.all(scripts.map(([, address]) => text(address)))).map((each) => each.replaceAll("</script", "<\\/script"));
    scripts.forEach(([tag]) => { page = page.replace(tag, ""); });
    const data = JSON.stringify(recorded).replaceAll("<", "\\u003c");
    const end = [`<script type="application/json" id="recorded">${data}</script>`, ...code.map((each) => `<script>\n${each}</script>`), "</body>"];
    return page.replace("</body>", () => end.join("\n"));
  }

  async function save(recorded) {
    const address = URL.createObjectURL(new Blob([await page_with(recorded)], { type: "text/html" }));
    const link = kit.element("a", { href: address, download: `wave-${recorded.wave}.html` });
    link.click();
    setTimeout(() => URL.revokeObjectURL(address), 10000);
  }

  /** What this page was saved with; null when it comes from a server. */
  function recorded() {
    const found = document.getElementById("recorded");
    return found ? JSON.parse(found.textContent) : null;
  }

  /** The network becomes that of a file. Throws with the service's own words. */
  async function load(file) {
    await kit.request(`/topology?name=${encodeURIComponent(file.name)}`, { method: "POST", body: file }).catch((error) => {
      throw new Error(`${file.name}: ${error.message}`);
    });
  }

  /** Takes topology files that are dropped anywhere on the page, or chosen with `input`. */
  function on_drop(input, take) {
    const over = (event, is_over) => {
      if (![...event.dataTransfer.types].includes("Files")) return;
      event.preventDefault();
      document.body.classList.toggle("dropping", is_over);
    };
    document.addEventListener("dragover", (event) => over(event, true));
    document.addEventListener("dragleave", (event) => over(event, false));
    document.addEventListener("drop", (event) => {
      over(event, false);
      if (event.dataTransfer.files[0]) take(event.dataTransfer.files[0]);
    });
    input.addEventListener("change", () => {
      if (input.files[0]) take(input.files[0]);
      input.value = "";
    });
  }

  return { save, recorded, load, on_drop };
})();
