/** The administration interface over HTTP. */
import { carrying, Effects } from "../../services/call/effects.ts";
import {
  type Admin,
  type AdminOptions,
  type AuditOptions,
  type AuditPage,
  type BackupOptions,
  type ChangeOptions,
  changeTimeoutMs,
  type ClusterConfig,
  type CreatedToken,
  type Credential,
  type CredentialList,
  type DescribedEvent,
  type EventPage,
  type EventsOptions,
  type GroupRoles,
  type GroupUpdate,
  type Identity,
  type ImportOptions,
  type ImportResult,
  type InviteOptions,
  type InviteResult,
  type IssuerCredential,
  type IssuerOptions,
  type IssuerTerms,
  type LinkReport,
  type ListOptions,
  type MovedLogs,
  type MoveRange,
  type NewRegion,
  type Readiness,
  type RecoveryOptions,
  type RecoveryStatus,
  type RegionRemoval,
  type RegionUpdate,
  type RevokeOptions,
  type TokenTerms,
  type WriteReport,
} from "../admin/api.ts";
import { createIssuer } from "../admin/issuers.ts";
import { backupChunks } from "./backup.ts";
import { failureOf } from "./failure.ts";
import { follow } from "./follow.ts";
import { type Document, documentsOf, numberOf, parseDocument, textOf, textsOf } from "./items.ts";
import { documentIn } from "./kv.ts";
import { type Pass, sendBy } from "./send.ts";
import { type Call, type FullAnswer, Transport } from "./transport.ts";
import type { Platform } from "../timer.ts";

/** Long enough for a node to restart while its events are followed. */
const eventsRetryForMs = 60_000;

type Query = Readonly<Record<string, string | number | boolean | readonly string[] | null | undefined>>;

export class RemoteAdmin implements Admin {
  readonly #transport: Transport;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  async config(options?: AdminOptions): Promise<ClusterConfig> {
    return configOf(documentIn(await this.#get("/v1/config", options)));
  }

  inviteNode(name: string, options: InviteOptions = {}): Promise<InviteResult> {
    const { region, link, http } = options;
    return this.#write("POST", "/v1/nodes", { name, region, link, http }, options, (document) => ({
      ...configOf(document),
      invitation: document.invitation === null ? null : textOf(document, "invitation"),
    }));
  }

  removeNode(name: string, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change("DELETE", nodePath(name), {}, options);
  }

  replaceNode(name: string, by: string, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change("PUT", `${nodePath(name)}/successor`, { by }, options);
  }

  drainNode(name: string, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change("PUT", `${nodePath(name)}/drain`, {}, options);
  }

  undrainNode(name: string, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change("DELETE", `${nodePath(name)}/drain`, {}, options);
  }

  addRegion(name: string, region: NewRegion, options?: ChangeOptions): Promise<ClusterConfig> {
    const { survive, replicas, prefix, group } = region;
    return this.#change("POST", "/v1/regions", { name, survive, replicas, prefix, group }, options);
  }

  setRegion(
    name: string,
    { survive, replicas }: RegionUpdate,
    options?: ChangeOptions,
  ): Promise<ClusterConfig> {
    return this.#change("PUT", regionPath(name), { survive, replicas }, options);
  }

  removeRegion(
    name: string,
    { to, keepGroup }: RegionRemoval,
    options?: ChangeOptions,
  ): Promise<ClusterConfig> {
    return this.#change("DELETE", regionPath(name), { to, "keep-group": keepGroup || null }, options);
  }

  addGroup(
    name: string,
    { acceptors, learners }: GroupRoles,
    options?: ChangeOptions,
  ): Promise<ClusterConfig> {
    return this.#change("POST", "/v1/groups", { name, acceptors, learners }, options);
  }

  setGroup(name: string, update: GroupUpdate, options?: ChangeOptions): Promise<ClusterConfig> {
    const { acceptors, learners, q1, q2, shape } = update;
    return this.#change("PUT", groupPath(name), { acceptors, learners, q1, q2, shape }, options);
  }

  removeGroup(name: string, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change("DELETE", groupPath(name), {}, options);
  }

  moveKeys(group: string, { from, to, prefix }: MoveRange, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change("PUT", `${groupPath(group)}/keys`, { from: from || null, to, prefix }, options);
  }

  cancelMoves(
    group: string,
    { from, to, prefix }: MoveRange,
    options?: ChangeOptions,
  ): Promise<ClusterConfig> {
    return this.#change("DELETE", `${groupPath(group)}/keys`, { from: from || null, to, prefix }, options);
  }

  moveLogs(
    group: string,
    { name, prefix, source }: MovedLogs,
    options?: ChangeOptions,
  ): Promise<ClusterConfig> {
    return this.#change("PUT", `${groupPath(group)}/logs`, { name, prefix, source }, options);
  }

  cancelLogMoves(
    group: string,
    { name, prefix, source }: MovedLogs,
    options?: ChangeOptions,
  ): Promise<ClusterConfig> {
    return this.#change("DELETE", `${groupPath(group)}/logs`, { name, prefix, source }, options);
  }

  splitKeys(key: string, group: string, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change("PUT", "/v1/splits", { key, group }, options);
  }

  mergeKeys(key: string, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change("DELETE", "/v1/splits", { key }, options);
  }

  async recoveryStatus(options?: AdminOptions): Promise<RecoveryStatus> {
    const document = documentIn(await this.#get("/v1/recovery", options));
    return {
      losses: documentsOf(document, "losses") as unknown as RecoveryStatus["losses"],
      // Earlier releases do not report it.
      silent: document.silent === undefined ? [] : textsOf(document, "silent"),
      ...document.emptied !== undefined &&
        { emptied: document.emptied as Required<RecoveryStatus>["emptied"] },
    };
  }

  forceRecovery(
    lost: readonly string[],
    options: RecoveryOptions = {},
  ): Promise<{ readonly groups: readonly string[] }> {
    return this.#write("POST", "/v1/recovery", { lost, "give-up": options.giveUp }, options, (document) => ({
      groups: textsOf(document, "groups"),
    }));
  }

  finishRecovery(lost: readonly string[], options?: RecoveryOptions): Promise<ClusterConfig> {
    return this.#change("DELETE", "/v1/recovery", { lost, "give-up": options?.giveUp }, options);
  }

  async whoami(options?: AdminOptions): Promise<Identity> {
    return identityOf(documentIn(await this.#get("/v1/whoami", options)));
  }

  async credentials(options: ListOptions = {}): Promise<CredentialList> {
    const path = withQuery("/v1/credentials", { local: options.local || null });
    const document = documentIn(await this.#get(path, options));
    const [credentials, configured] = ["credentials", "configured"].map((name) =>
      documentsOf(document, name)
    );
    return { credentials, configured } as unknown as CredentialList;
  }

  async audit(options: AuditOptions = {}): Promise<AuditPage> {
    const { limit, before, local } = options;
    const path = withQuery("/v1/audit", { limit, before, local: local || null });
    return {
      records: documentsOf(documentIn(await this.#get(path, options)), "records"),
    } as unknown as AuditPage;
  }

  createToken(name: string, terms: TokenTerms, options: ChangeOptions = {}): Promise<CreatedToken> {
    const parse = (document: Document): CreatedToken => ({
      ...identityOf(document),
      token: document.token === null ? null : textOf(document, "token"),
    });
    return this.#write("POST", "/v1/credentials", {}, options, parse, { ...terms, name });
  }

  createIssuer(name: string, terms: IssuerTerms, options?: IssuerOptions): Promise<IssuerCredential> {
    return createIssuer(this, name, terms, options ?? {}, this.#transport.clock.unixMs());
  }

  importCredentials(credentials: readonly Credential[], options: ImportOptions = {}): Promise<ImportResult> {
    const parse = (document: Document): ImportResult => ({ changed: textsOf(document, "changed") });
    return this.#write("PUT", "/v1/credentials", { existing: options.existing }, options, parse, {
      credentials,
    });
  }

  revokeCredential(name: string, options: RevokeOptions = {}): Promise<{ readonly existed: boolean }> {
    const path = `/v1/credentials/${encodeURIComponent(name)}`;
    return this.#write("DELETE", path, { subject: options.subject }, options, ({ existed }) => ({
      existed: existed === true,
    }));
  }

  async links(options?: AdminOptions): Promise<LinkReport> {
    const document = documentIn(await this.#get("/v1/links", options));
    documentsOf(document, "links");
    return document as unknown as LinkReport;
  }

  async writes(options?: AdminOptions): Promise<WriteReport> {
    const document = documentIn(await this.#get("/v1/writes", options));
    documentsOf(document, "prefixes");
    return document as unknown as WriteReport;
  }

  async events(options: EventsOptions = {}): Promise<EventPage> {
    const { after, limit } = options;
    const document = documentIn(await this.#get(withQuery("/v1/events", { after, limit }), options));
    return { events: documentsOf(document, "events").map(eventOf), next: textOf(document, "next") };
  }

  async *followEvents({ after, signal }: EventsOptions = {}): AsyncGenerator<DescribedEvent> {
    const path = (last: string | null): string => withQuery("/v1/events", { after: last ?? after });
    for await (const { data } of follow(this.#transport, { path, signal, retryForMs: eventsRetryForMs })) {
      yield eventOf(parseDocument(data));
    }
  }

  async readiness(options?: AdminOptions): Promise<Readiness> {
    const response = await this.#get("/readyz?verbose", options, [503]);
    const document = documentIn(response);
    const ready = response.status !== 503;
    if (!ready && document.checks === undefined) throw failureOf(response, response.bytes, false);
    const checks = documentsOf(document, "checks").map((check) => ({
      name: textOf(check, "name"),
      ok: check.ok === true,
      reason: textOf(check, "reason"),
    }));
    return { ready, checks };
  }

  async metrics(options?: AdminOptions): Promise<string> {
    return new TextDecoder().decode((await this.#get("/metrics", options)).bytes);
  }

  backup(options: BackupOptions = {}): AsyncIterable<Uint8Array> {
    return backupChunks(this.#transport, options);
  }

  #get(
    path: string,
    { signal, timeoutMs }: AdminOptions = {},
    expected: readonly number[] = [],
  ): Promise<FullAnswer> {
    return this.#transport.callNow({ method: "GET", path, signal, timeoutMs, expected });
  }

  #change(
    method: Call["method"],
    path: string,
    query: Query,
    options: ChangeOptions = {},
  ): Promise<ClusterConfig> {
    return this.#write(method, path, query, options, configOf);
  }

  async #write<T>(
    method: Call["method"],
    path: string,
    query: Query,
    { dryRun = false, signal, timeoutMs = changeTimeoutMs }: ChangeOptions,
    parse: (document: Document) => T,
    body?: object,
  ): Promise<T> {
    const effects = new Effects();
    const call = {
      method,
      path: withQuery(path, { ...query, "dry-run": dryRun || null }),
      signal,
      timeoutMs,
      ...body && { body: JSON.stringify(body), headers: { "content-type": "application/json" } },
    };
    try {
      return parse(
        documentIn(await this.#transport.callNow(carrying({ ...call, onlyReads: dryRun }, effects))),
      );
    } catch (error) {
      // The node may have applied a change whose response cannot be parsed.
      throw effects.correct(error);
    }
  }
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
  return new RemoteAdmin(
    new Transport({ platform, urls, send: sendBy(pass), pass, token: null, quietMs: Infinity }),
  );
}

function nodePath(name: string): string {
  return `/v1/nodes/${encodeURIComponent(name)}`;
}

function regionPath(name: string): string {
  return `/v1/regions/${encodeURIComponent(name)}`;
}

function groupPath(name: string): string {
  return `/v1/groups/${encodeURIComponent(name)}`;
}

/** Omits null and undefined. Lists are separated by commas. */
function withQuery(path: string, query: Query): string {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== null);
  return given.length === 0
    ? path
    : `${path}?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}`;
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
