// The changes of the primary: one line each, which opens into its steps.

/** @param {Failover[]} all oldest first */
function renderFailovers(all) {
  const rows = all.map((f, i) => ({ f, why: whyOf(f, all[i - 1]) })).reverse();
  // A line is built again when more steps arrive, and must not close then.
  const open = [...$("failovers").querySelectorAll("[open]")].map((line) => Number(line.getAttribute("data-epoch")));
  setChildren(
    $("failovers"),
    rows,
    ({ f, why }) => `${f.epoch} ${f.steps?.length} ${why}`,
    ({ f, why }) => {
      const day = new Date(f.at).toLocaleDateString("en-GB", { day: "numeric", month: "short" });
      const summary = el(
        "summary",
        {},
        el("time", { datetime: f.at }, `${day} ${clock(f.at)}`),
        el("span", {}, el("b", {}, `Node ${f.node} became primary`), ` ${why}, epoch ${f.epoch}`),
        el("b", {}, f.total_ms ? duration(f.total_ms) : "–"),
      );
      const line = el("details", { "data-epoch": String(f.epoch) }, summary, stepsOf(f));
      line.toggleAttribute("open", open.includes(f.epoch));
      return line;
    },
  );
  $("no-failovers").hidden = all.length > 0;
}

/** @type {(f: Failover, before?: Failover) => string} */
function whyOf(f, before) {
  if (f.first) return "at the first start";
  const silent = f.steps?.find((step) => step.event === "LeaderSilent")?.node;
  if (silent && silent !== f.node) return `by a failover, after node ${silent} fell silent`;
  if (before?.node === f.node) return "again";
  if (before && f.cause === "handover") return `by a handover, after node ${before.node}`;
  return before ? `after node ${before.node}` : "by an election";
}

/** @param {Failover} f */
function stepsOf(f) {
  if (!f.steps) return el("p", { class: "none" }, `Node ${f.node} has not passed its steps on.`);
  const rows = f.steps.map(({ event, detail = "", since_ms = 0, step_ms = 0 }) => {
    const total = f.total_ms || 1;
    const place = { x: String((since_ms - step_ms) / total), width: String(Math.max(0.01, step_ms / total)) };
    const bar = el("rect", { ...place, height: "1" });
    const chart = el("svg", { viewBox: "0 0 1.01 1", preserveAspectRatio: "none", "aria-hidden": "true" }, bar);
    const text = el("p", {}, el("b", {}, words(event)), ` ${detail}`);
    return el("li", {}, text, el("span", { class: "step" }, duration(step_ms), chart));
  });
  return el("ol", {}, ...rows);
}
