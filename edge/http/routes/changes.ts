/** /v1/config and the routes that change the cluster's configuration. Every node serves them. */
import type { Shape } from "../../../core/topology.ts";
import { carrying } from "../../../services/call/effects.ts";
import type { AdminService, ChangeOptions, MovedLogs, MoveRange, RegionUpdate } from "../../admin/api.ts";
import { pathOf } from "../../formats/path.ts";
import { badRequest, quote } from "../../formats/problems.ts";
import type { Method, ServerContext } from "../context.ts";
import { envelope } from "../negotiate.ts";
import { flagParameter, numberParameter, type Query } from "../params.ts";
import { admittedOf } from "../sessions.ts";

/** Nodes are numbered with 16 bits. */
const acceptorsMax = 65_535;

interface Parsed {
  readonly url: string;
  readonly query: Query;
  readonly options: ChangeOptions;
}

export function addChangesRoutes(server: ServerContext): void {
  const read = (path: string, call: (admin: AdminService) => Promise<object>): void =>
    server.add(
      "GET",
      path,
      async (_request, _query, { admin }) => envelope("json", 200, { ...await call(admin) }),
      {
        exempt: true,
      },
    );
  const change = (
    method: Method,
    path: string,
    call: (admin: AdminService, parsed: Parsed) => Promise<object>,
    status = 200,
  ): void =>
    server.add(method, path, async (request, query, { admin }) => {
      const options = carrying({ dryRun: flagParameter(query, "dry-run") }, admittedOf(request)?.effects);
      return envelope("json", status, { ...await call(admin, { url: request.url, query, options }) });
    });

  read("/v1/config", (admin) => admin.config());
  change("POST", "/v1/nodes", (admin, { query, options }) => {
    const [region, link, http] = ["region", "link", "http"].map((name) => query.get(name));
    return admin.inviteNode(needed(query, "name"), { ...options, region, link, http });
  }, 201);
  change("DELETE", "/v1/nodes/:node", (admin, { url, options }) => admin.removeNode(named(url), options));
  change("PUT", "/v1/nodes/:node/drain", (admin, { url, options }) => admin.drainNode(named(url), options));
  change(
    "DELETE",
    "/v1/nodes/:node/drain",
    (admin, { url, options }) => admin.undrainNode(named(url), options),
  );
  change(
    "PUT",
    "/v1/nodes/:node/successor",
    (admin, { url, query, options }) => admin.replaceNode(named(url), needed(query, "by"), options),
  );
  read("/v1/recovery", (admin) => admin.recoveryStatus());
  change(
    "POST",
    "/v1/recovery",
    (admin, { query, options }) =>
      admin.forceRecovery(namesIn(query, "lost"), { ...options, giveUp: optionalNames(query, "give-up") }),
  );
  change(
    "DELETE",
    "/v1/recovery",
    (admin, { query, options }) =>
      admin.finishRecovery(namesIn(query, "lost"), { ...options, giveUp: optionalNames(query, "give-up") }),
  );
  change("POST", "/v1/regions", (admin, { query, options }) => {
    const [prefix, group] = [optional(query, "prefix"), optional(query, "group")];
    return admin.addRegion(needed(query, "name"), { ...policyIn(query), prefix, group }, options);
  }, 201);
  change(
    "PUT",
    "/v1/regions/:region",
    (admin, { url, query, options }) => admin.setRegion(named(url), policyIn(query), options),
  );
  change("DELETE", "/v1/regions/:region", (admin, { url, query, options }) => {
    const removal = { to: optional(query, "to"), keepGroup: flagParameter(query, "keep-group") || undefined };
    return admin.removeRegion(named(url), removal, options);
  });
  server.add(
    "GET",
    "/v1/writes",
    async (_request, _query, { admin }) => envelope("json", 200, { ...await admin.writes() }),
  );
  change("POST", "/v1/groups", (admin, { query, options }) => {
    const name = needed(query, "name");
    const roles = { acceptors: namesIn(query, "acceptors"), learners: optionalNames(query, "learners") };
    return admin.addGroup(name, roles, options);
  }, 201);
  change("DELETE", "/v1/groups/:group", (admin, { url, options }) => admin.removeGroup(named(url), options));
  change(
    "PUT",
    "/v1/groups/:group/keys",
    (admin, { url, query, options }) => admin.moveKeys(named(url), rangeIn(query), options),
  );
  change(
    "DELETE",
    "/v1/groups/:group/keys",
    (admin, { url, query, options }) => admin.cancelMoves(named(url), rangeIn(query), options),
  );
  change(
    "PUT",
    "/v1/groups/:group/logs",
    (admin, { url, query, options }) => admin.moveLogs(named(url), logsIn(query), options),
  );
  change(
    "DELETE",
    "/v1/groups/:group/logs",
    (admin, { url, query, options }) => admin.cancelLogMoves(named(url), logsIn(query), options),
  );
  change(
    "PUT",
    "/v1/splits",
    (admin, { query, options }) => admin.splitKeys(needed(query, "key"), needed(query, "group"), options),
  );
  change(
    "DELETE",
    "/v1/splits",
    (admin, { query, options }) => admin.mergeKeys(needed(query, "key"), options),
  );
  change("PUT", "/v1/groups/:group", (admin, { url, query, options }) => {
    const acceptors = optionalNames(query, "acceptors");
    const learners = optionalNames(query, "learners");
    const shape = matching(query, "shape", /^(star|ring)$/, "star or ring") as Shape | undefined;
    const [q1, q2] = ["q1", "q2"].map((name) => numberParameter(query, name, 1, acceptorsMax));
    return admin.setGroup(named(url), { acceptors, learners, q1, q2, shape }, options);
  });
}

function logsIn(query: Query): MovedLogs {
  return { name: query.get("name"), prefix: query.get("prefix"), source: query.get("source") };
}

function rangeIn(query: Query): MoveRange {
  return { from: query.get("from"), to: query.get("to"), prefix: optional(query, "prefix") };
}

function policyIn(query: Query): RegionUpdate {
  const replicas = optional(query, "replicas");
  return {
    survive: matching(query, "survive", /^(node|region)$/, "node or region") as RegionUpdate["survive"],
    replicas: replicas === "home" || replicas === "all" ? replicas : optionalNames(query, "replicas"),
  };
}

/** An empty value is refused: an empty prefix, from an unset variable, would move all keys. */
function optional(query: Query, name: string): string | undefined {
  return query.has(name) ? needed(query, name) : undefined;
}

/** Undefined if the parameter is absent. */
function matching(query: Query, name: string, rule: RegExp, what: string): string | undefined {
  const text = query.get(name);
  if (text === undefined || rule.test(text)) return text;
  throw badRequest(`Cannot use ${name} ${quote(text)}: it must be ${what}`, { parameter: name });
}

/** Names separated by commas. */
function namesIn(query: Query, name: string): readonly string[] {
  return needed(query, name).split(",").map((one) => one.trim());
}

function optionalNames(query: Query, name: string): readonly string[] | undefined {
  return query.has(name) ? namesIn(query, name) : undefined;
}

/** The name in /v1/nodes/{name}…, /v1/groups/{name} and /v1/regions/{name}. */
function named(url: string): string {
  const raw = pathOf(url).split("/")[3]!;
  try {
    return decodeURIComponent(raw);
  } catch {
    throw badRequest(`Cannot use the name ${quote(raw)}: it is not percent-encoded UTF-8`);
  }
}

function needed(query: Query, name: string): string {
  const text = query.get(name);
  if (text === undefined || text === "") {
    throw badRequest(`Cannot change the cluster: the parameter "${name}" is missing`, { parameter: name });
  }
  return text;
}
