// Where somebody is: #/name/part?key=value. The address is the state, and can be sent to somebody.

/**
 * @typedef {object} Route
 * @property {string} title
 * @property {string} [key] after G
 * @property {string} [needs] the command that one must be allowed for it
 * @property {() => Promise<{ default: (context: Context) => HTMLElement }>} load
 */

/**
 * @typedef {object} Context what a screen is given
 * @property {string} part what follows the name in the address
 * @property {URLSearchParams} query
 * @property {(path: string, f: import("./live.js").Hearer) => void} watch as that of live.js, while the screen is there
 * @property {(f: () => void) => void} leaving
 * @property {(values: Record<string, string>) => void} keep puts what is chosen into the address
 */

/** @type {Record<string, Route>} */
export const ROUTES = {
  overview: { title: "Overview", key: "o", load: () => import("./screens/overview.js") },
  workflows: { title: "Workflows", key: "w", needs: "workflow list", load: () => import("./screens/workflows.js") },
  workflow: { title: "Workflow", needs: "workflow connectors", load: () => import("./editor/editor.js") },
  failed: { title: "Failed records", key: "f", needs: "failed list", load: () => import("./screens/failed.js") },
  daemons: { title: "Daemons", key: "d", needs: "daemon list", load: () => import("./screens/daemons.js") },
  data: { title: "Data", key: "s", load: () => import("./screens/data.js") },
  streams: { title: "Streams", key: "m", load: () => import("./screens/streams.js") },
  jobs: { title: "Job queues", key: "j", load: () => import("./screens/jobs.js") },
  policies: { title: "Policies", key: "p", needs: "policy list", load: () => import("./screens/policies.js") },
  audit: { title: "Audit log", key: "a", needs: "audit", load: () => import("./screens/audit.js") },
  users: { title: "Users and roles", key: "u", needs: "user list", load: () => import("./screens/users.js") },
};

/** In the navigation. */
export const GROUPS = [
  ["overview"],
  ["workflows", "failed", "daemons"],
  ["data", "streams", "jobs", "policies"],
  ["audit", "users"],
];

export function place() {
  const [path, query] = location.hash.replace(/^#\/?/, "").split("?");
  const isOldStreamsAddress = path === "data" && new URLSearchParams(query).get("view") === "streams";
  const parts = isOldStreamsAddress ? ["streams"] : path.split("/").map(decodeURIComponent);
  return {
    name: ROUTES[parts[0]] ? parts[0] : "overview",
    part: parts.slice(1).join("/"),
    query: new URLSearchParams(query),
  };
}

/**
 * @param {string} name
 * @param {string} [part]
 * @param {Record<string, string> | URLSearchParams} [query]
 */
export function address(name, part, query) {
  const said = new URLSearchParams(query).toString();
  return `#/${name}${part ? `/${encodeURIComponent(part)}` : ""}${said ? `?${said}` : ""}`;
}

/** Shows the screen anew. */
export const again = () => dispatchEvent(new HashChangeEvent("hashchange"));
