// Links from this page to the dashboards of other nodes.

/**
 * parseAddress reads HOST:PORT or a URL. It returns null for anything else, such as a javascript: URL.
 * @param {string} [address]
 */
function parseAddress(address) {
  if (!address) return null;
  try {
    return new URL(/^https?:\/\//.test(address) ? address : `http://${address}`);
  } catch {
    return null;
  }
}

/** @param {string} host */
const isLoopback = (host) => /^(localhost|127(\.\d+){3}|\[::1\])$/.test(host);

/**
 * machineOf returns a name that is equal for the nodes of one machine.
 * @param {NodeAddresses} [node]
 */
function machineOf(node) {
  const host = parseAddress(node?.address)?.hostname ?? "";
  return isLoopback(host) ? "localhost" : host;
}

/**
 * dashboardOf returns the URL of a node's dashboard, or null if this browser cannot open it. An API on loopback
 * is in reach only on the browser's machine: the same address leads to another node there, or to none.
 * @param {NodeAddresses} node
 * @param {NodeAddresses} [own] the node that serves this page
 */
function dashboardOf(node, own) {
  const url = parseAddress(node.api_address);
  if (!url || node === own || url.origin === location.origin) return null;
  const local = isLoopback(location.hostname) && machineOf(node) === machineOf(own);
  return local || !isLoopback(url.hostname) ? `${url.origin}/` : null;
}

/**
 * waysToOthers returns a link to each other node, or the machine on which its dashboard can be opened.
 * @param {NodeAddresses[]} nodes
 * @param {NodeAddresses} [own]
 */
function waysToOthers(nodes, own) {
  return nodes
    .filter((node) => node !== own && node.api_address)
    .map((node) => {
      const href = dashboardOf(node, own);
      if (href) return el("a", { href }, `open node ${node.node_id}`);
      return ` Node ${node.node_id} answers only on its own machine, ${machineOf(node)}, at ${node.api_address}.`;
    });
}
