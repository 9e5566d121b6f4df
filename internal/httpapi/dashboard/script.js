(() => {
  const POLL_MS = 500; // time between two requests for the state
  const ANSWER_MS = 2500; // how long a request may take
  const STALE_MS = 3500; // age at which the page warns that the state is old
  const RETRY_MS = 2000; // time before the next attempt to reach the node
  const MAX_EVENTS = 200; // events on the page
  const MAX_SHOWN = 5000; // remembered event IDs, more than the journal of a node has

  const view = { allowed: false, admin: false, status: null, nodes: [], lastAnswer: 0, busy: false };

  // ---- helpers ----
  const ownNode = () => view.nodes.find((n) => n.node_id === view.status.node_id);

  const reason = (e) => (e.name === "AbortError" ? "the node did not answer in time" : e.message);

  let toastTimer = 0;
  function toast(text, ms = 4000) {
    setText($("toast"), text);
    $("toast").hidden = false;
    clearTimeout(toastTimer);
    toastTimer = setTimeout(() => ($("toast").hidden = true), ms);
  }

  // ---- requests ----
  // A session needs its cookie and the value that is stored here. The browser sends the cookie to
  // every port of the host, but only pages of this port can read the storage.
  function request(path, options = {}) {
    const headers = { ...options.headers };
    const page = sessionStorage.getItem("session");
    if (page) headers["Aiondb-Ha-Session"] = page;
    return fetch(path, { cache: "no-store", ...options, headers });
  }

  async function ask(path, options = {}) {
    const abort = new AbortController();
    const timer = setTimeout(() => abort.abort(), options.wait || ANSWER_MS);
    try {
      const answer = await request(path, { signal: abort.signal, ...options });
      const body = await answer.json();
      if (answer.status === 401 && path !== "/v1/session") checkSession();
      if (!answer.ok) throw new Error(body.error || `HTTP status ${answer.status}`);
      return body;
    } finally {
      clearTimeout(timer);
    }
  }

  const post = (path, document, wait) =>
    ask(path, {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify(document),
      wait,
    });

  // ---- session ----
  // The node exchanges the token for a session. The page does not store the token.
  let checking = false;
  async function checkSession() {
    if (checking) return;
    checking = true;
    try {
      const session = await ask("/v1/session");
      view.admin = session.scope === "admin" && !session.restricted;
      view.allowed = session.scope !== "none";
      showLogin(!view.allowed);
      $("restricted").hidden = !session.restricted;
      $("main").hidden = $("live").hidden = !view.allowed;
      $("logout").hidden = !view.allowed || !(session.required || sessionStorage.getItem("session"));
      if (view.allowed) {
        subscribe();
        refresh();
      } else {
        unsubscribe();
        view.lastAnswer = 0;
        renderConnection();
        $("token").focus();
      }
    } catch {
      setTimeout(checkSession, RETRY_MS);
    } finally {
      checking = false;
    }
  }

  function showLogin(shown) {
    $("login").hidden = !shown;
    setAttr($("unlock"), "aria-expanded", String(shown));
  }

  $("unlock").addEventListener("click", () => {
    showLogin($("login").hidden);
    $("token").focus();
  });

  $("login").addEventListener("submit", async (event) => {
    event.preventDefault();
    const token = $("token").value.trim();
    $("token").value = "";
    $("login-error").hidden = true;
    try {
      const session = await post("/v1/session", { token });
      sessionStorage.setItem("session", session.page);
      checkSession();
    } catch (e) {
      setText($("login-error"), reason(e));
      $("login-error").hidden = false;
      $("token").focus();
    }
  });

  $("logout").addEventListener("click", async () => {
    try {
      await ask("/v1/session", { method: "DELETE" });
      sessionStorage.removeItem("session");
    } catch (e) {
      toast(`Could not log out: ${reason(e)}`, 10000);
    }
    checkSession();
  });

  // ---- state of the cluster ----
  let refreshing = false;
  let refreshAgain = false;
  async function refresh() {
    if (!view.allowed) return;
    if (refreshing) {
      refreshAgain = true;
      return;
    }
    refreshing = true;
    try {
      const overview = await ask("/v1/overview");
      view.status = overview.status;
      view.nodes = overview.nodes;
      view.lastAnswer = Date.now();
      renderStatus(overview.verdict);
      renderOperations(overview.status.operations ?? []);
      renderDatabase(overview);
      renderTimeline(overview);
      renderFailovers(overview.failovers);
      if (overview.demo) renderDemo(overview.demo, actInDemo);
      renderNodes();
    } catch {
      // renderConnection shows how old the state is.
    } finally {
      refreshing = false;
      renderConnection();
      if (refreshAgain) {
        refreshAgain = false;
        setTimeout(refresh, 50);
      }
    }
  }

  function renderConnection() {
    const age = Date.now() - view.lastAnswer;
    const fresh = view.lastAnswer > 0 && age < STALE_MS;
    let text = view.lastAnswer ? "reconnecting" : "connecting";
    if (fresh) text = "live";
    setText($("live-text"), text);
    setAttr($("live"), "data-state", text);
    const warning = $("stale");
    warning.hidden = fresh || !view.lastAnswer;
    if (warning.hidden) return;
    setAttr($("hero"), "data-tone", "warn");
    setText($("headline"), `Node ${view.status.node_id} does not answer: the state is unknown`);
    $("details").replaceChildren();
    const since = `${clock(view.lastAnswer)} (${duration(age)})`;
    warning.replaceChildren(`No answer from this node since ${since}. The page shows the last known state.`);
    warning.append(...waysToOthers(view.nodes, ownNode()));
  }

  async function actInDemo(action, node) {
    await post(`/demo/${action}/${node}`, {}).catch((e) => toast(reason(e)));
    refresh();
  }

  function renderStatus({ tone, title, next, reasons }) {
    const s = view.status;
    const fine = ["Every node answers, and none has a warning.", `The database is at ${s.primary_address}.`];
    const details = tone === "good" ? [fine.slice(0, s.primary_address ? 2 : 1).join(" ")] : reasons;
    setAttr($("hero"), "data-tone", tone);
    setText($("headline"), title);
    setChildren($("next"), next ? [next] : [], String, (text) => el("p", {}, ...withCode(text)));
    setChildren($("details"), details, String, (text) => el("li", {}, ...withCode(text)));
    document.title = `${title} · aiondb-ha`;
    setText($("seen-by"), `as seen by node ${s.node_id}, ${s.version}, up ${duration(s.uptime_ms)}`);
    setText($("epoch"), number(s.epoch));
    renderQuorum(s.quorum);
  }

  // renderQuorum draws a square for each voter.
  function renderQuorum(q) {
    const squares = $("voters");
    while (squares.children.length > q.voters) squares.lastChild.remove();
    while (squares.children.length < q.voters) squares.append(el("i"));
    [...squares.children].forEach((square, i) => setAttr(square, "data-up", i < q.reachable ? "" : null));
    setAttr(squares, "data-short", q.reachable < q.needed ? "" : null);
    setText($("quorum"), `${q.reachable} of ${q.voters}, ${q.needed} needed`);
  }

  const cards = new Map(); // by node ID
  function newCard(id) {
    const card = {
      role: el("span", { class: "badge" }),
      leader: el("span", { class: "badge", "data-role": "leader", title: "Raft leader" }, "leader"),
      voteless: el("span", { class: "badge", "data-role": "voteless" }, "no vote"),
      self: el("span", { class: "self" }, "this node"),
      lsn: el("b"),
      lag: el("span"),
      progress: el("rect", { height: "1", width: "0" }),
      epoch: el("dd"),
      rtt: el("dd"),
      seen: el("dd"),
      address: el("a"),
      button: el("button", { type: "button" }, "Make primary"),
    };
    card.button.addEventListener("click", () => switchover(id));
    const fact = (label, value) => el("div", {}, el("dt", {}, label), value);
    const bar = el("svg", { viewBox: "0 0 1 1", preserveAspectRatio: "none" }, card.progress);
    card.box = el(
      "article",
      { class: "card" },
      el("header", {}, el("h3", {}, `Node ${id}`), card.role, card.leader, card.voteless, card.self),
      el("div", { class: "lsn" }, el("div", {}, card.lsn, card.lag), el("div", { class: "track" }, bar)),
      el("dl", {}, fact("epoch", card.epoch), fact("round trip", card.rtt), fact("last seen", card.seen)),
      el("footer", {}, card.address, card.button),
    );
    return card;
  }

  const hasPostgres = () => isPostgres(view.status);

  function lsnText(lsn) {
    if (!hasPostgres()) return number(lsn);
    return `${Math.floor(lsn / 2 ** 32).toString(16)}/${(lsn % 2 ** 32).toString(16)}`.toUpperCase();
  }

  function lagText(n) {
    if (n.primary) return "";
    if (n.lag === null) return "lag unknown";
    return n.lag === 0 ? "up to date" : `${number(n.lag)}${hasPostgres() ? " bytes" : ""} behind`;
  }

  function seenText(n) {
    if (n.last_seen_ms < 0) return "never";
    return n.last_seen_ms < 1000 ? "now" : `${duration(n.last_seen_ms)} ago`;
  }

  function rttText(n) {
    if (n.rtt_us <= 0) return "–";
    return n.rtt_us < 1000 ? `${n.rtt_us} µs` : `${(n.rtt_us / 1000).toFixed(1)} ms`;
  }

  function renderNodes() {
    const end = Math.max(1, ...view.nodes.map((n) => n.lsn));
    const ids = new Set(view.nodes.map((n) => n.node_id));
    for (const [id, card] of cards) {
      if (ids.has(id)) continue;
      card.box.remove();
      cards.delete(id);
    }
    view.nodes.forEach((n, i) => {
      if (!cards.has(n.node_id)) cards.set(n.node_id, newCard(n.node_id));
      const card = cards.get(n.node_id);
      const place = $("cards").children[i] || null;
      if (place !== card.box) $("cards").insertBefore(card.box, place);
      const self = n.node_id === view.status.node_id;
      let role = n.witness ? "witness" : n.role;
      if (!n.alive) role = "down";
      setAttr(card.box, "data-role", role);
      setAttr(card.role, "data-role", role);
      setText(card.role, role);
      card.leader.hidden = !n.leader || !n.alive;
      card.voteless.hidden = n.voter;
      card.self.hidden = !self;
      setText(card.lsn, `LSN ${lsnText(n.lsn)}`);
      setText(card.lag, lagText(n));
      card.progress.setAttribute("width", String(Math.min(1, n.lsn / end)));
      setText(card.epoch, number(n.epoch));
      setText(card.rtt, self ? "–" : rttText(n));
      setText(card.seen, self ? "–" : seenText(n));
      setText(card.address, n.api_address || n.address);
      setAttr(card.address, "href", dashboardOf(n, ownNode()));
      setAttr(card.address, "title", `database ${n.database_address || "unknown"}, HA port ${n.address}`);
      card.button.hidden = !view.admin || n.primary || !n.voter || n.witness;
      card.button.disabled = view.busy || !n.alive || !view.status.primary;
    });
  }

  async function switchover(id) {
    const question = `Make node ${id} primary?\n\nWrites pause for a moment. No acknowledged write is lost.`;
    if (!confirm(question)) return;
    view.busy = true;
    toast(`Switching over to node ${id}…`, 30000);
    try {
      await post("/v1/switchover?timeout=20s", { to: id }, 25000);
      toast(`Node ${id} is primary.`);
    } catch (e) {
      toast(`The switchover failed: ${reason(e)}`, 10000);
    }
    view.busy = false;
    refresh();
  }

  // ---- events ----
  // An EventSource cannot send the header of a session, so the page reads the stream itself.
  let source = null; // aborts the stream
  let lastEvent = ""; // its ID
  async function subscribe() {
    if (source || !$("journal").open) return;
    const own = (source = new AbortController());
    try {
      const headers = lastEvent ? { "Last-Event-ID": lastEvent } : {};
      const answer = await request("/v1/events", { headers, signal: own.signal });
      if (!answer.ok) throw new Error(`HTTP status ${answer.status}`);
      const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
      let text = "";
      for (;;) {
        const { value, done } = await reader.read();
        if (done) break;
        const messages = (text + value).split("\n\n");
        text = messages.pop(); // incomplete
        messages.forEach(receive);
      }
    } catch {
      // The node has stopped, is unreachable, or allows no more streams.
    }
    if (source !== own) return; // unsubscribe was called
    unsubscribe();
    renderConnection();
    setTimeout(checkSession, RETRY_MS);
  }

  function receive(message) {
    const fields = Object.fromEntries(
      message.split("\n").map((line) => {
        const colon = line.indexOf(": ");
        return [line.slice(0, colon), line.slice(colon + 2)];
      }),
    );
    if (!fields.data) return;
    lastEvent = fields.id;
    addEvent(fields.id, JSON.parse(fields.data));
    refresh();
  }

  function unsubscribe() {
    const old = source;
    source = null;
    old?.abort();
  }

  const TONES = {
    PromotionComplete: "good",
    ElectionWon: "good",
    PrimaryLost: "bad",
    NoEligiblePrimary: "bad",
    PromotionFailed: "bad",
    SwitchoverFailed: "bad",
    StaleEpochDetected: "warn",
    ElectionLost: "warn",
    ElectionFailed: "warn",
    LeadershipLost: "warn",
  };
  const FIRST = new Set(["PrimaryLost", "SwitchoverStarted"]); // these begin a group of events

  function describe(event) {
    const text = event.detail || "";
    const other = event.node && event.node !== view.status?.node_id;
    const facts = [other && `node ${event.node}`, event.epoch && `epoch ${event.epoch}`];
    return [...facts.filter((fact) => fact && !text.includes(fact)), text].filter(Boolean).join(" · ");
  }

  const shown = new Set(); // IDs of events: after an interruption, a node can send some again
  function addEvent(id, event) {
    if (shown.has(id)) return;
    shown.add(id);
    if (shown.size > MAX_SHOWN) shown.delete(shown.values().next().value); // the oldest
    const step = el("span", { class: "step" });
    if (event.step_ms > 0) {
      const width = Math.min(1, Math.log10(1 + event.step_ms) / 4);
      const bar = el("rect", { height: "1", width: String(width) });
      step.title = `${duration(event.since_ms)} since the change of the primary began`;
      step.append(duration(event.step_ms), el("svg", { viewBox: "0 0 1 1", preserveAspectRatio: "none" }, bar));
    }
    const list = $("events");
    if (list.firstChild && FIRST.has(event.event)) list.firstChild.classList.add("first");
    list.prepend(
      el(
        "li",
        { "data-tone": TONES[event.event] || "" },
        el("time", { datetime: event.at, title: event.at }, clock(event.at, 3)),
        el("span", { class: "dot" }),
        el("p", {}, el("b", {}, words(event.event)), el("span", {}, describe(event))),
        step,
      ),
    );
    while (list.children.length > MAX_EVENTS) list.lastChild.remove();
    $("no-events").hidden = true;
  }

  $("journal").addEventListener("toggle", () => ($("journal").open ? subscribe() : unsubscribe()));
  checkSession();
  setInterval(() => {
    if (!document.hidden) refresh();
    renderConnection();
  }, POLL_MS);
  document.addEventListener("visibilitychange", () => {
    if (!document.hidden) refresh();
  });
})();
