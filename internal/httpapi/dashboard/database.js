// The database: its engine, its last backup, and what a disaster would lose.

/** @typedef {{ name: string, text: string, warn?: boolean }} Fact */

/** @type {Record<string, string>} */
const ENGINES = { postgres: "PostgreSQL", aiondb: "AionDB", demo: "the demo's key-value store" };

/** @param {Status} s */
const isPostgres = (s) => s.engine === "postgres" || s.database.startsWith("PostgreSQL");

/** @param {Overview} o */
function renderDatabase(o) {
  const facts = [engineOf(o), ...backupOf(o), ...(o.status.replicas ?? []).map(lossOf)];
  setChildren(
    $("database"),
    facts,
    (fact) => JSON.stringify(fact),
    ({ name, text, warn }) => el("div", {}, el("dt", {}, name), el("dd", warn ? { "data-tone": "warn" } : {}, text)),
  );
}

/** @type {(o: Overview) => Fact} */
function engineOf({ status: { database, engine = "" }, nodes }) {
  const version = nodes.find((n) => n.primary)?.condition?.version ?? ""; // a witness has no database of its own
  return { name: "Engine", text: database || `${ENGINES[engine] ?? engine} ${version}`.trim() || "not named" };
}

/** @type {(o: Overview) => Fact[]} */
function backupOf({ status, now_ms }) {
  const name = "Last backup";
  if (!status.archive) {
    const why = status.primary ? "the primary reports no WAL archive" : "there is no primary";
    return isPostgres(status) ? [{ name, text: `unknown: ${why}` }] : [];
  }
  const { last_backup, needs_backup, lag_bytes, lag_seconds } = status.archive;
  const age = last_backup ? `${duration(Math.max(1000, now_ms - Date.parse(last_backup)))} ago` : "none known";
  return [
    { name, text: needs_backup ? `${age}; take a new one` : age, warn: needs_backup || !last_backup },
    { name: "WAL archive", text: lag_bytes ? `${duration(lag_seconds * 1000)} behind` : "up to date" },
  ];
}

/** @type {(r: Replica) => Fact} */
function lossOf({ node_id, connected, loss_ms }) {
  const loss =
    loss_ms === null
      ? "it is not known what a disaster would lose"
      : `a disaster would lose at most ${number(Math.ceil(loss_ms / 100) / 10)} s of commits`;
  return { name: `Node ${node_id}, no vote`, text: connected ? loss : `cut off; ${loss}`, warn: !connected };
}
