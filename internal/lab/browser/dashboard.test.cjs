// Drives the dashboard of the demo, and that of a node, in headless Chromium: make test-dashboard.
// SCREENSHOTS names a directory for pictures of each state. CHROMIUM names another browser.
"use strict";
const assert = require("node:assert/strict");
const { execFileSync, spawn, spawnSync } = require("node:child_process");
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
 * Runs in the page, and reports whether verdict, timeline and last failover name the same successor. It looks at
 * all three at once, because a busy machine can have further failovers.
 * @param {string} killed
 */
function showsSuccessor(killed) {
  const text = (/** @type {string} */ selector) => document.querySelector(selector)?.textContent ?? "";
  const node = /^Node (\d) is primary: one more loss stops writes/.exec(text('#hero[data-tone="warn"] h1'))?.[1];
  return (
    node !== killed &&
    text(`.lane[data-key="${killed}"] [data-state]:last-child`) === "down" &&
    text(`.lane[data-key="${node}"] [data-state]:last-child`) === "primary" &&
    new RegExp(`Node ${node} became primary.*\\d m?s$`).test(text("#failovers summary"))
  );
}

/** Runs in a copy of the page, and shows what otherwise appears only on a busy machine. */
function showRareStates() {
  for (const notice of document.querySelectorAll("#stale, #toast")) {
    notice.removeAttribute("hidden");
    notice.append("The node did not answer in time.");
  }
  for (const state of ["primary", "replica", "witness", "waiting", "failing", "down"]) {
    const lane = `<div class="spans"><div data-state="${state}" style="width: 100%"><span>${state}</span></div></div>`;
    document.querySelector("#lanes")?.insertAdjacentHTML("beforeend", `<div class="lane">${lane}</div>`);
  }
}

/**
 * inspect checks the page on a desk and on a phone, in both themes.
 * @type {(page: Page, name: string) => Promise<void>}
 */
async function inspect(page, name) {
  // A copy without the script cannot change while axe-core measures it.
  const still = await page.context().newPage();
  await still.setContent((await page.content()).replace(/<script[^]*<\/script>/, ""));
  await still.evaluate(showRareStates);
  await still.evaluate(axe.source);
  for (const width of [390, 1280]) {
    for (const colorScheme of /** @type {const} */ (["dark", "light"])) {
      const view = `${name}-${width}-${colorScheme}`;
      for (const each of [page, still]) {
        await each.setViewportSize({ width, height: 900 });
        await each.emulateMedia({ colorScheme });
      }
      /** @type {import("../../../bin/js/node_modules/axe-core").Result[]} */
      const violations = await still.evaluate("axe.run({ resultTypes: ['violations'] }).then((r) => r.violations)");
      const serious = violations.filter((v) => v.impact === "serious" || v.impact === "critical");
      assert.deepEqual(
        serious.flatMap((v) => v.nodes.map((n) => `${view}: ${n.html}: ${n.failureSummary}`)),
        [],
      );
      assert.ok((await still.evaluate(() => document.documentElement.scrollWidth)) <= width, `${view} is too wide`);
      const dir = process.env.SCREENSHOTS;
      if (dir) await page.screenshot({ path: path.join(dir, `${view}.png`), fullPage: true, caret: "initial" });
    }
  }
  await still.close();
}

/**
 * checkLinks gives the nodes other addresses, and checks where the page of node 1 links to, also after that node has
 * stopped answering.
 * @param {Page} page
 */
async function checkLinks(page) {
  const links = (/** @type {string} */ within) =>
    page.locator(`${within} a[href]`).evaluateAll((all) => all.map((a) => a.getAttribute("href")));
  assert.equal((await links("#cards")).length, 2, "nodes of one machine link to each other");

  const overview = await (await fetch(`${page.url()}v1/overview`)).json();
  const apis = ["127.0.0.1:7700", "127.0.0.1:7700", "https://10.0.0.3:7700"];
  for (const [i, api] of apis.entries()) {
    Object.assign(overview.nodes[i], { address: `10.0.0.${i + 1}:7600`, api_address: api });
  }
  await page.route("**/v1/overview", (route) => route.fulfill({ json: overview }));
  await page.locator("#cards a", { hasText: apis[2] }).waitFor();
  assert.deepEqual(await links("#cards"), [`${apis[2]}/`]);

  await page.route("**/v1/overview", (route) => route.abort());
  await page.locator("#stale", { hasText: "Node 2 answers only on its own machine, 10.0.0.2, at 127.0.0.1" }).waitFor();
  assert.deepEqual(await links("#stale"), [`${apis[2]}/`]);
}

/**
 * checkRestricted opens the page of a node as one who is not its owner, and logs in.
 * @type {(page: Page, node: string, secret: string) => Promise<void>}
 */
async function checkRestricted(page, node, secret) {
  await page.setExtraHTTPHeaders({ Via: "1.1 proxy" });
  await page.goto(node);
  await page.locator("#cards .card").first().waitFor();
  const buttons = page.locator("#cards button:visible");
  assert.ok(await page.isVisible("#restricted"));
  assert.equal(await buttons.count(), 0);
  await page.getByRole("button", { name: "Use a token" }).click();
  const env = { AIONDB_HA_AUTH_TOKEN_FILE: secret };
  await page.fill("#token", execFileSync(PROGRAM, ["token", "--api"], { encoding: "utf8", env }));
  await page.getByRole("button", { name: "Log in" }).click();
  await buttons.first().waitFor();
  assert.ok(await page.isHidden("#restricted"));
  await page.getByRole("button", { name: "Log out" }).click();
  await page.locator("#restricted").waitFor();
  await page.close();
}

/**
 * checkOperations pauses failover, and orders a switchover.
 * @type {(page: Page, secret: string) => Promise<void>}
 */
async function checkOperations(page, secret) {
  const env = { AIONDB_HA_AUTH_TOKEN_FILE: secret };
  const command = async (/** @type {string} */ name) => {
    // On a busy machine, it may meet an election.
    for (let tries = 1; ; tries++) {
      const { status, stderr } = spawnSync(PROGRAM, [name, "--api", page.url()], { encoding: "utf8", env });
      if (status === 0) return;
      assert.ok(tries < 10, stderr);
      await page.waitForResponse(/overview/);
    }
  };
  await command("pause");
  await page.locator("#operations li", { hasText: /Failover is paused.*Waiting: .*aiondb-ha resume/ }).waitFor();
  await command("resume");
  await command("switchover");
  await page.locator("#running").waitFor({ state: "hidden" });
  const planned = page.locator("#failovers summary", { hasText: "by a handover" }).first();
  assert.doesNotMatch((await planned.innerText()) + (await page.locator("h2").allInnerTexts()), /failover/i);
}

/**
 * checkDatabase gives the page what the demo lacks: PostgreSQL, backups and a second site.
 * @param {Page} page
 */
async function checkDatabase(page) {
  const overview = await (await fetch(`${page.url()}v1/overview`)).json();
  const replica = overview.nodes.find((/** @type {{ primary: boolean }} */ n) => !n.primary);
  overview.nodes.push(...[4, 5].map((node_id) => ({ ...replica, node_id, voter: false, alive: node_id === 4 })));
  Object.assign(overview.status, {
    database: "PostgreSQL 18.1 with aiondb_guard",
    archive: { lag_bytes: 1 << 24, lag_seconds: 12, last_backup: new Date(overview.now_ms - 3 * 3600e3) },
    replicas: [
      { node_id: 4, connected: true, loss_ms: 340 },
      { node_id: 5, connected: false, loss_ms: null },
    ],
    operations: [
      { text: "node 4 copies the database", step: "copying, 310 of 900 MB" },
      { text: "a handover for the priority of node 2", step: "queued", waiting: "node 4 copies <b>the database</b>" },
    ],
  });
  await page.route("**/v1/overview", (route) => route.fulfill({ json: overview }));
  const shows = (/** @type {RegExp} */ hasText) => page.locator("#database div", { hasText }).waitFor();
  await shows(/EnginePostgreSQL 18.1/);
  await shows(/Last backup3 h 0 min ago$/);
  await shows(/archive12 s behind/);
  await shows(/Node 4, no votea disaster would lose at most 0.4 s/);
  await shows(/Node 5, no votecut off; it is not known/);
  assert.equal(await page.locator('.badge[data-role="voteless"]:visible').count(), 2);
  assert.match(await page.innerText("#operations"), /Waiting: node 4 copies <b>the/);
  await inspect(page, "operations");
  overview.status.archive = { lag_bytes: 0, lag_seconds: 0, needs_backup: true };
  await shows(/Last backupnone known; take a new one/);
  await page.unroute("**/v1/overview");
  await shows(/key-value store/);
}

test("a failover at a glance", { timeout: 600e3 }, async (t) => {
  const executablePath = process.env.CHROMIUM ?? execFileSync("which", ["chromium"], { encoding: "utf8" }).trim();
  const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
  t.after(() => browser.close());
  const demo = await startDemo(t);
  const context = await browser.newContext({ reducedMotion: "reduce" });
  context.setDefaultTimeout(PATIENCE_MS);
  const page = await context.newPage();
  /** @type {string[]} */
  const errors = [];
  page.on("console", (message) => {
    const refusedKey = message.location().url.endsWith("/demo/freeze/0") && message.text().includes("409");
    if (message.type() === "error" && !refusedKey) errors.push(message.text());
  });
  page.on("pageerror", (error) => errors.push(String(error)));
  await page.addInitScript(watchPrimaries);
  await page.goto(demo.url);
  // A busy machine has warnings of its own, so a whole cluster need not be green.
  const whole = () => page.locator("#headline", { hasText: /is primary(, with warnings)?$/ }).innerText();

  const first = /\d/.exec(await whole())?.[0] ?? "";
  await page.getByRole("button", { name: `Kill node ${first}` }).click();
  await page.waitForFunction(showsSuccessor, first);
  await page.locator(`.lane[data-key="${first}"] .flag`, { hasText: "kill" }).waitFor();
  await page.locator("#failovers details", { hasText: "Promotion complete" }).first().locator("summary").press("Enter");
  await page.locator("#failovers details[open]").getByText("Promotion complete").waitFor();
  await inspect(page, "killed");

  // The demo refuses the key while there is no primary.
  while (!(await page.innerText("#controls")).includes("frozen")) {
    await page.keyboard.press("f");
    await page.waitForResponse(/overview/);
  }
  await page.locator('#hero[data-tone="bad"] h1', { hasText: "No quorum" }).waitFor();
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
  await page.getByText("Events of this node").click();
  assert.ok(await page.isHidden("#demo"));
  assert.equal((await fetch(`${node}demo/kill/1`, { method: "POST" })).status, 404);
  const dir = /data and logs in\s+(\S+)/.exec(demo.output)?.[1] ?? "";
  await checkOperations(page, path.join(dir, "secret"));
  await checkDatabase(page);
  assert.deepEqual(errors, []);
  await checkLinks(page);
  await checkRestricted(await context.newPage(), node, path.join(dir, "secret"));

  const relayed = await fetch(`${demo.url}demo/kill/1`, { method: "POST", headers: { Via: "1.1 proxy" } });
  assert.equal(relayed.status, 403);

  await page.close();
  assert.deepEqual(await demo.stop(), [0, null], demo.output);
  const wide = demo.output.split("\n").filter((line) => line.length > 80 && !/^ *\/\S+$/.test(line));
  assert.deepEqual(wide, [], "the demo must fit 80 columns, except for a long path");
});
