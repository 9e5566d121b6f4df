// The timeline: a lane for each node with its states, and the rate of writes below.

/** The timeline grows with the history, between these lengths. */
const MIN_SECONDS = 20;
const MAX_SECONDS = 600;

/** @typedef {(ms: number) => number} Scale returns the place of a time, in percent */

/** @param {Overview} o */
function renderTimeline(o) {
  const ages = Object.values(o.lanes).flatMap((lane) => lane.map((mark) => (o.now_ms - mark.at_ms) / 1000));
  const chosen = Number(/** @type {HTMLSelectElement} */ ($("window")).value);
  const seconds = chosen || Math.min(MAX_SECONDS, Math.max(MIN_SECONDS, ...ages));
  /** @type {Scale} */
  const x = (ms) => Math.min(100, Math.max(0, 100 - (o.now_ms - ms) / seconds / 10));
  const ids = Object.keys(o.lanes);
  const rows = setChildren($("lanes"), ids, String, (id) =>
    el("div", { class: "lane" }, el("b", {}, `Node ${id}`), el("div", { class: "spans", role: "img" }), el("div")),
  );
  ids.forEach((id, i) => {
    renderLane(rows[i].children[1], o.lanes[id], o.now_ms, x);
    const faults = (o.demo?.faults ?? []).filter((f) => String(f.node) === id);
    renderFlags(
      rows[i].children[2],
      faults.map((f) => [f.at_ms, f.action]),
      x,
    );
  });
  renderFlags(
    $("epochs"),
    o.failovers.filter((f) => !f.first).map((f) => [Date.parse(f.at), f.total_ms ? duration(f.total_ms) : ""]),
    x,
  );
  renderProgress(o, x);
  $("axis").replaceChildren(...[1, 0.5, 0].map((part) => el("span", {}, clock(o.now_ms - part * seconds * 1000))));
}

/** @type {(lane: Element, marks: Mark[], now: number, x: Scale) => void} */
function renderLane(lane, marks, now, x) {
  const spans = marks.map((mark, i) => ({ ...mark, end: marks[i + 1]?.at_ms ?? now })).filter((s) => x(s.end) > 0);
  const boxes = setChildren(
    lane,
    spans,
    (s) => `${s.at_ms} ${s.state}`,
    (s) => el("div", { "data-state": s.state }, el("span", {}, s.state)),
  );
  spans.forEach((s, i) => {
    boxes[i].style.left = `${x(s.at_ms)}%`;
    boxes[i].style.width = `${Math.max(0, x(s.end) - x(s.at_ms))}%`;
    const epoch = s.epoch ? ` in epoch ${s.epoch}` : "";
    boxes[i].title = `${s.state}${epoch} from ${clock(s.at_ms)} for ${duration(s.end - s.at_ms)}`;
  });
  setAttr(lane, "aria-label", boxes.map((box) => box.title).join(", then ") || "nothing recorded");
}

/**
 * renderFlags marks moments. Of two labels that would overlap, the later one is shown.
 * @type {(parent: Element, flags: [number, string][], x: Scale) => void}
 */
function renderFlags(parent, flags, x) {
  const LABEL_PX = 56;
  const shown = flags.filter(([at]) => x(at) > 0);
  setChildren(parent, shown, String, () => el("span", { class: "flag" })).forEach((flag, i) => {
    const [at, label] = shown[i];
    const room = i + 1 < shown.length ? ((x(shown[i + 1][0]) - x(at)) * parent.clientWidth) / 100 : Infinity;
    flag.style.right = `${100 - x(at)}%`;
    setText(flag, room < LABEL_PX ? "" : label);
  });
}

/** @type {(o: Overview, x: Scale) => void} */
function renderProgress(o, x) {
  const last = Math.floor(o.now_ms / 1000) - 1; // the present second is incomplete
  const seconds = Object.keys(o.progress)
    .map(Number)
    .sort((a, b) => a - b);
  const bars = seconds
    .map((second, i) => ({ second, rate: Math.max(0, o.progress[second] - o.progress[seconds[i - 1] ?? second]) }))
    .filter(({ second }) => second <= last && x(second * 1000) > 0);
  const peak = Math.max(0, ...bars.map((bar) => bar.rate));
  // The square root keeps a light load visible beside a burst.
  const path = bars.map(
    ({ second, rate }) => `M${x(second * 1000)} 1V${1 - Math.sqrt(rate / (peak || 1))}H${x(second * 1000 + 900)}V1Z`,
  );
  $("progress").setAttribute("d", path.join(""));
  setText($("peak"), `writes, up to ${number(peak)} LSNs a second`);
  setText($("rate"), number(bars.find((bar) => bar.second === last)?.rate ?? 0));
}
