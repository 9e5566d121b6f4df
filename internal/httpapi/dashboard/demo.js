// The controls of `aiondb-ha demo`. A node has no routes for them, and never shows them.

/** @type {Record<string, string[]>} the states of a process in which each action applies */
const ACTIONS = { kill: ["running", "frozen"], freeze: ["running"], revive: ["dead", "frozen"] };

/**
 * @param {Demo} demo
 * @param {(action: string, node: number) => void} act node 0 is the primary, or all for revive
 */
function renderDemo(demo, act) {
  $("demo").hidden = false;
  $("journal").hidden = true; // it belongs to one node, and the demo asks any that runs
  setText($("acked"), number(demo.acked));
  setText($("lost"), number(demo.lost));
  setAttr($("lost"), "data-tone", demo.lost ? "bad" : "good");
  setText($("checked"), `of ${number(demo.checked)} read back`);
  const ids = Object.keys(demo.nodes);
  const rows = setChildren($("controls"), ids, String, (id) => {
    const buttons = Object.keys(ACTIONS).map((action) => {
      const button = el("button", { value: action, "aria-label": `${words(action)} node ${id}` }, words(action));
      button.addEventListener("click", () => act(action, Number(id)));
      return button;
    });
    return el("div", {}, el("b", {}, `Node ${id}`), el("span"), el("div", {}, ...buttons));
  });
  ids.forEach((id, i) => {
    setText(rows[i].children[1], demo.nodes[id]);
    rows[i].querySelectorAll("button").forEach((b) => (b.disabled = !ACTIONS[b.value].includes(demo.nodes[id])));
  });
  document.onkeydown = (event) => {
    const action = Object.keys(ACTIONS).find((name) => name[0] === event.key.toLowerCase());
    if (action && !event.ctrlKey && !event.metaKey && !event.altKey && !event.repeat) act(action, 0);
  };
}
