// The operations that run or wait.

/** @param {Operation[]} all */
function renderOperations(all) {
  $("running").hidden = all.length === 0;
  setChildren(
    $("operations"),
    all,
    (o) => JSON.stringify(o),
    ({ text, step, waiting }) =>
      el(
        "li",
        {},
        el("b", {}, text.charAt(0).toUpperCase() + text.slice(1)),
        el("span", { class: "badge" }, step),
        waiting ? el("p", { "data-tone": "warn" }, "Waiting: ", ...withCode(waiting)) : "",
      ),
  );
}
