// Drives the dashboard of the demo, and that of a node, in headless Chromium: make test-dashboard.
// SCREENSHOTS names a directory for pictures of each state. CHROMIUM names another browser.
"use strict";
const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const path = require("node:path");
const { test } = require("node:test");
const { chromium } = require("../../../bin/js/node_modules/playwright-core");
const axe = require("../../../bin/js/node_modules/axe-core");

/** @typedef {import("../../../bin/js/node_modules/playwright-core").Page} Page */

const PROGRAM = path.join(__dirname, "../../../bin/aiondb-ha");
const PATIENCE_MS = 60e3;

/** @param {import("node:test").TestContext} t */
async function startDemo(t) {
  const child = spawn(PROGRAM, ["demo", "--play", "--profile", process.env.PROFILE ?? "calm"], { argv0: "aiondb-ha" });
  const demo = { url: "", output: "", stop: () => (child.kill("SIGINT"), ended) };
  const ended = once(child, "close");
  t.after(demo.stop);
  child.stderr.pipe(process.stderr);
  demo.url = await new Promise((resolve, reject) => {
    ended.then(() => reject(new Error(`the demo has ended:\n${demo.output}`)));
    child.stdout.setEncoding("utf8").on("data", (text) => {
      const found = /your turn[^]*?(http:\S+\/)\s/.exec((demo.output += text));
      if (found) resolve(found[1]);
    });
  });
  return demo;
}

/** Runs in the page, and reports each moment at which its cards or its timeline show two primaries. */
function watchPrimaries() {
  new MutationObserver(() => {
    const spans = [...document.querySelectorAll('.spans [data-state="primary"]')].map((s) => s.getBoundingClientRect());
    const overlap = spans.some((a) =>
      spans.some((b) => a.top !== b.top && a.left < b.right - 1 && b.left < a.right - 1),
    );
    if (overlap || document.querySelectorAll('.card[data-role="primary"]').length > 1) console.error("two primaries");
  }).observe(document, { subtree: true, childList: true, attributes: true });
}

/**
 * verdict waits for a tone and a headline, and returns the node that the headline names.
 * @type {(page: Page, tone: string, headline: RegExp) => Promise<string>}
 */
async function verdict(page, tone, headline) {
  const text = await page.locator(`#hero[data-tone="${tone}"] h1`, { hasText: headline }).innerText();
  return /\d/.exec(text)?.[0] ?? "";
}

/**
 * inspect checks the page on a desk and on a phone, in both themes.
 * @type {(page: Page, name: string) => Promise<void>}
 */
async function inspect(page, name) {
  await page.evaluate(axe.source);
  for (const width of [390, 1280]) {
    for (const colorScheme of /** @type {const} */ (["dark", "light"])) {
      const view = `${name}-${width}-${colorScheme}`;
      await page.setViewportSize({ width, height: 900 });
      await page.emulateMedia({ colorScheme, reducedMotion: "reduce" });
      /** @type {import("../../../bin/js/node_modules/axe-core").Result[]} */
      const violations = await page.evaluate("axe.run({ resultTypes: ['violations'] }).then((r) => r.violations)");
      const serious = violations.filter((v) => v.impact === "serious" || v.impact === "critical");
      assert.deepEqual(
        serious.flatMap((v) => v.nodes.map((n) => `${view}: ${n.html}: ${n.failureSummary}`)),
        [],
      );
      assert.ok((await page.evaluate(() => document.documentElement.scrollWidth)) <= width, `${view} is too wide`);
      const dir = process.env.SCREENSHOTS;
      if (dir) await page.screenshot({ path: path.join(dir, `${view}.png`), fullPage: true, caret: "initial" });
    }
  }
}

test("a failover at a glance", { timeout: 300e3 }, async (t) => {
  const executablePath = process.env.CHROMIUM ?? execFileSync("which", ["chromium"], { encoding: "utf8" }).trim();
  const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
  t.after(() => browser.close());
  const demo = await startDemo(t);
  const page = await browser.newPage();
  /** @type {string[]} */
  const errors = [];
  page.on("console", (message) => message.type() === "error" && errors.push(message.text()));
  page.on("pageerror", (error) => errors.push(String(error)));
  page.setDefaultTimeout(PATIENCE_MS);
  await page.addInitScript(watchPrimaries);
  await page.goto(demo.url);
  // A busy machine has warnings of its own, so a whole cluster need not be green.
  const whole = () => page.locator("#headline", { hasText: /is primary(, with warnings)?$/ }).innerText();

  const first = /\d/.exec(await whole())?.[0];
  await page.getByRole("button", { name: `Kill node ${first}` }).click();
  const second = await verdict(page, "warn", new RegExp(`^Node [^${first}] is primary: one more loss stops writes`));
  await page.locator(`.lane[data-key="${first}"] [data-state="down"]:last-child`).waitFor();
  await page.locator(`.lane[data-key="${second}"] [data-state="primary"]:last-child`).waitFor();
  await page.locator(`.lane[data-key="${first}"] .flag`, { hasText: "kill" }).waitFor();
  const failover = page.locator("#failovers details:first-child", { hasText: /Acknowledging/ });
  await failover.locator("summary", { hasText: new RegExp(`Node ${second} became primary.*\\d m?s$`) }).click();
  await failover.getByText("Promotion complete").waitFor();
  await inspect(page, "killed");

  await page.keyboard.press("f");
  await verdict(page, "bad", /No quorum/);
  await page.locator("#next", { hasText: "Start the missing nodes" }).waitFor();
  await inspect(page, "frozen");

  const count = async (/** @type {string} */ id) => Number((await page.innerText(id)).replace(/\D/g, ""));
  const acked = await count("#acked");
  await page.keyboard.press("r");
  await whole();
  while ((await count("#checked")) <= acked) await page.waitForResponse(/overview/);
  assert.equal(await page.innerText("#lost"), "0");

  const foreign = await fetch(`${demo.url}demo/kill/1`, {
    method: "POST",
    headers: { "Sec-Fetch-Site": "cross-site" },
  });
  assert.equal(foreign.status, 403);

  const node = /http:\S+\//.exec(demo.output)?.[0] ?? "";
  await page.goto(node);
  await whole();
  await page.getByText("Events of this node").click();
  await page.locator("#events li").first().waitFor();
  await inspect(page, "node");
  assert.ok(await page.isHidden("#demo"));
  assert.equal((await fetch(`${node}demo/kill/1`, { method: "POST" })).status, 404);
  assert.deepEqual(errors, []);

  await page.close();
  assert.deepEqual(await demo.stop(), [0, null], demo.output);
  const wide = demo.output.split("\n").filter((line) => line.length > 80);
  assert.deepEqual(wide, [], "the demo must fit 80 columns");
});
