/** The administration interface over HTTP. */
import type { QuotaRule } from "../../services/api/quota.ts";
import { carrying, Effects } from "../../services/call/effects.ts";
import {
  type Admin,
  type AdminOptions,
  type AuditPage,
  type BalanceReport,
  type ChangeOptions,
  changeTimeoutMs,
  type CheckReport,
  type ClusterConfig,
  type CredentialList,
  type DescribedEvent,
  type Identity,
  type LinkReport,
  type RecoveryStatus,
  type RepairReport,
  type StopAnswer,
  type UnmetList,
  type UsageReport,
  type WriteReport,
} from "../admin/api.ts";
import { adminCalls, type AdminMethod, fieldsOf, optionsAt, valueIn } from "../admin/calls.ts";
import { createIssuer } from "../admin/issuers.ts";
import { failureOf } from "../requests/failure.ts";
import { type Pass, sendBy } from "../requests/send.ts";
import type { Platform } from "../util/timer.ts";
import { backupChunks } from "./backup.ts";
import { follow } from "./follow.ts";
import { type Document, documentIn, documentsOf, malformed, numberOf, textOf, textsOf } from "./items.ts";
import { type Call, type FullAnswer, Transport } from "./transport.ts";

/** Long enough for a node to restart while its events are followed. */
const eventsRetryForMs = 60_000;

export function remoteAdmin(transport: Transport): Admin {
  const call = <M extends AdminMethod>(
    method: M,
    parse: (document: Document) => Awaited<ReturnType<Admin[M]>>,
    bodyOf?: (...given: Parameters<Admin[M]>) => object,
  ): Admin[M] =>
    ((...given: Parameters<Admin[M]>) =>
      send(transport, method, given, parse, bodyOf?.(...given))) as unknown as Admin[M];
  const get = (
    path: string,
    { signal, timeoutMs }: AdminOptions = {},
    expected: number[] = [],
  ): Promise<FullAnswer> => transport.callNow({ method: "GET", path, signal, timeoutMs, expected });
  const admin: Admin = {
    config: call("config", configOf),
    inviteNode: call("inviteNode", (document) => ({
      ...configOf(document),
      invitation: document.invitation === null ? null : textOf(document, "invitation"),
    })),
    removeNode: call("removeNode", configOf),
    replaceNode: call("replaceNode", configOf),
    drainNode: call("drainNode", configOf),
    undrainNode: call("undrainNode", configOf),
    mayStop: call("mayStop", withLists<StopAnswer>("reasons")),
    addRegion: call("addRegion", configOf),
    setRegion: call("setRegion", configOf),
    removeRegion: call("removeRegion", configOf),
    addGlobal: call("addGlobal", configOf),
    removeGlobal: call("removeGlobal", configOf),
    addGroup: call("addGroup", configOf),
    addGroups: call("addGroups", configOf, (groups) => ({ groups })),
    setGroup: call("setGroup", configOf),
    removeGroup: call("removeGroup", configOf),
    moveKeys: call("moveKeys", configOf),
    cancelMoves: call("cancelMoves", configOf),
    moveLogs: call("moveLogs", configOf),
    cancelLogMoves: call("cancelLogMoves", configOf),
    splitKeys: call("splitKeys", configOf),
    mergeKeys: call("mergeKeys", configOf),
    recoveryStatus: call("recoveryStatus", (document) => ({
      losses: documentsOf(document, "losses") as unknown as RecoveryStatus["losses"],
      silent: textsOf(document, "silent"),
      ...document.diagnosis !== undefined &&
        { diagnosis: document.diagnosis as Required<RecoveryStatus>["diagnosis"] },
      ...document.forced !== undefined && { forced: textsOf(document, "forced") },
      ...document.contested !== undefined && { contested: textsOf(document, "contested") },
      ...document.removed !== undefined && { removed: textsOf(document, "removed") },
      ...document.emptied !== undefined &&
        { emptied: document.emptied as Required<RecoveryStatus>["emptied"] },
    })),
    forceRecovery: call("forceRecovery", (document) => ({ groups: textsOf(document, "groups") })),
    abandonRecovery: call("abandonRecovery", configOf),
    finishRecovery: call("finishRecovery", configOf),
    check: call("check", withLists<CheckReport>("findings", "unchecked")),
    repair: call("repair", withLists<RepairReport>("findings", "unchecked")),
    announceRestore: call(
      "announceRestore",
      ({ announced }) =>
        typeof announced === "boolean" ? { announced } : malformed('"announced" is not a boolean'),
    ),
    beginRestore: call("beginRestore", configOf),
    finishRestore: call("finishRestore", configOf),
    finishUpgrade: call(
      "finishUpgrade",
      ({ commandLevel }) =>
        typeof commandLevel === "number" ? { commandLevel } : malformed('"commandLevel" is not a number'),
    ),
    whoami: call("whoami", identityOf),
    credentials: call("credentials", withLists<CredentialList>("credentials", "configured")),
    audit: call("audit", withLists<AuditPage>("records")),
    createToken: call("createToken", (document) => ({
      ...identityOf(document),
      token: document.token === null ? null : textOf(document, "token"),
    }), (name, terms) => ({ ...terms, name })),
    createIssuer: (name, terms, options = {}) =>
      createIssuer(admin, name, terms, options, transport.clock.unixMs()),
    importCredentials: call(
      "importCredentials",
      (document) => ({ changed: textsOf(document, "changed") }),
      (credentials) => ({ credentials }),
    ),
    revokeCredential: call("revokeCredential", ({ existed }) => ({ existed: existed === true })),
    quotas: call("quotas", withLists<{ quotas: QuotaRule[] }>("quotas")),
    setQuota: call("setQuota", (document) => ({ ...document, pattern: textOf(document, "pattern") })),
    deleteQuota: call("deleteQuota", ({ existed }) => ({ existed: existed === true })),
    checkBackups: call("checkBackups", (document) => ({
      node: textOf(document, "node"),
      to: document.to === null ? null : textOf(document, "to"),
      error: document.error === null ? null : textOf(document, "error"),
      warnings: textsOf(document, "warnings"),
      ...document.sharesDisk === true && { sharesDisk: true },
    })),
    links: call("links", withLists<LinkReport>("links")),
    writes: call("writes", withLists<WriteReport>("prefixes")),
    usage: call("usage", withLists<UsageReport>("ranges", "prefixes")),
    balance: call("balance", (document) => documentsOf(document, "regions") as unknown as BalanceReport[]),
    unmet: call("unmet", withLists<UnmetList>("unmet")),
    events: call("events", (document) => ({
      events: documentsOf(document, "events").map(eventOf),
      next: textOf(document, "next"),
    })),
    async *followEvents({ after, signal } = {}) {
      const path = (): string => requestOf("events", [{ after }]).path;
      for await (const events of follow(transport, { path, signal, retryForMs: eventsRetryForMs })) {
        for (const { data } of events) {
          const event = eventOf(data);
          after = event.id;
          yield event;
        }
      }
    },
    async readiness(options) {
      const response = await get("/readyz?verbose", options, [503]);
      const document = documentIn(response);
      const ready = response.status !== 503;
      if (!ready && document.checks === undefined) throw failureOf(response, response.bytes, false);
      const checks = documentsOf(document, "checks").map((check) => ({
        name: textOf(check, "name"),
        ok: check.ok === true,
        reason: textOf(check, "reason"),
      }));
      return { ready, checks };
    },
    metrics: async (options) => new TextDecoder().decode((await get("/metrics", options)).bytes),
    backup: (options = {}) => backupChunks(transport, options),
  };
  return admin;
}

/** A client of the HTTP API in this process. `token` returns the access token to send, if one is required. */
export function inProcessAdmin(
  platform: Platform,
  api: (request: Request) => Response | Promise<Response>,
  token: () => string | undefined,
): Admin {
  const pass: Pass = async (url, { method, headers, signal }) => {
    const bearer = token();
    const authorized = bearer === undefined ? headers : { ...headers, authorization: `Bearer ${bearer}` };
    return await api(new Request(url, { method, headers: authorized, signal }));
  };
  // An IP address passes every check of the host name.
  const urls = ["http://127.0.0.1"];
  return remoteAdmin(
    new Transport({ platform, urls, send: sendBy(pass), pass, token: null, quietMs: Infinity }),
  );
}

async function send<T>(
  transport: Transport,
  method: AdminMethod,
  given: readonly unknown[],
  parse: (document: Document) => T,
  body: object | undefined,
): Promise<T> {
  const { dryRun = false, signal, timeoutMs }: ChangeOptions = given[optionsAt(method)] ?? {};
  const request = { ...requestOf(method, given), signal, timeoutMs };
  if (request.method === "GET") return parse(documentIn(await transport.callNow(request)));
  const effects = new Effects();
  const write = {
    ...request,
    timeoutMs: timeoutMs === undefined ? changeTimeoutMs : timeoutMs,
    onlyReads: dryRun,
    ...body && { body: JSON.stringify(body), headers: { "content-type": "application/json" } },
  };
  try {
    return parse(documentIn(await transport.callNow(carrying(write, effects))));
  } catch (error) {
    // The node may have applied a change whose response cannot be parsed.
    throw effects.correct(error);
  }
}

/** Omits null, undefined and flags that are off. Lists are separated by commas. */
function requestOf(method: AdminMethod, given: readonly unknown[]): Pick<Call, "method" | "path"> {
  const [verb, pattern] = adminCalls[method].route!.split(" ") as [Call["method"], string];
  const query = fieldsOf(method).flatMap((field) => {
    const value = valueIn(given, field) ?? null;
    // For these, false differs from absence.
    const isOmitted = value === null ||
      value === false && !["balance", "pin", "localLogs"].includes(field.name);
    return field.parameter === null || isOmitted ? [] : [[field.parameter, String(value)]];
  });
  const path = pattern.replace(/\{\w+\}/, () => encodeURIComponent(given[0] as string));
  return { method: verb, path: query.length === 0 ? path : `${path}?${new URLSearchParams(query)}` };
}

/** Only the outline of a result is checked, because other releases send other fields. */
function withLists<T>(...names: (keyof T & string)[]): (document: Document) => T {
  return (document) => {
    for (const name of names) documentsOf(document, name);
    return document as T;
  };
}

function configOf(document: Document): ClusterConfig {
  numberOf(document, "version");
  documentsOf(document, "nodes");
  documentsOf(document, "groups");
  textsOf(document, "pending");
  return document as unknown as ClusterConfig;
}

function identityOf(document: Document): Identity {
  textOf(document, "name");
  documentsOf(document, "grants");
  return document as unknown as Identity;
}

function eventOf(document: Document): DescribedEvent {
  for (const name of ["id", "at", "node", "kind", "text"]) textOf(document, name);
  return document as unknown as DescribedEvent;
}
