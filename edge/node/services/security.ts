/** How a node authenticates its callers and records their changes: root tokens, credentials, JWT issuers, quota rules and the audit trail. */
import type { Services } from "../../../services/services.ts";
import type { AccessOptions } from "../../access/access.ts";
import { SavedKeys } from "../../access/jwt/saved_keys.ts";
import { JwtVerifier } from "../../access/jwt/verifier.ts";
import type { Tokens } from "../../access/tokens.ts";
import { checkedTokens, checkRootToken, rootTokens } from "../../config/tokens.ts";
import type { Happening } from "../../health/event.ts";
import type { Runtime } from "../../runtime.ts";
import { AuditTrail } from "../../security/credentials/audit.ts";
import type { TokenCredential } from "../../security/credentials/record.ts";
import { CredentialStore } from "../../security/credentials/store.ts";
import { QuotaStore } from "../../security/quota_store.ts";
import { SavedQuotas } from "../../security/saved_quotas.ts";
import type { NodeOptions } from "../options.ts";
import type { RunningNode } from "../start_node.ts";

export interface SecurityOptions {
  readonly runtime: Runtime;
  readonly options: Pick<NodeOptions, "token" | "credentials">;
  readonly tokens: Tokens;
  /** The CAs of `tls.ca`, as PEM. */
  readonly ca: string | undefined;
  readonly disk: RunningNode["checkpointing"]["disk"];
  readonly services: Pick<Services, "cluster" | "quotas">;
  /** Whether the configuration group's replica has applied all commands that this node knows of. */
  readonly isReplayed: () => boolean;
  readonly nodeName: string;
  readonly nowMs: () => number;
  readonly log: (message: string) => void;
  readonly tell: (event: Happening) => void;
}

export class NodeSecurity {
  readonly tokens: Tokens;
  readonly credentials: CredentialStore;
  readonly verifier: JwtVerifier;
  readonly audit: AuditTrail;
  readonly #quotaStore: QuotaStore | undefined;
  readonly #savedKeys: SavedKeys;
  readonly #tell: SecurityOptions["tell"];
  #ownToken: string | undefined;

  constructor(
    { runtime, options, tokens, ca, disk, services, isReplayed, nodeName, nowMs, log, tell }: SecurityOptions,
  ) {
    const kv = services.cluster;
    this.tokens = tokens;
    this.#tell = tell;
    this.#ownToken = [options.token ?? []].flat()[0];
    this.credentials = new CredentialStore(runtime.clock, { kv, isReplayed, log });
    this.credentials.configure(checkedTokens(options.credentials ?? []));
    this.#savedKeys = new SavedKeys(disk, runtime.crc32, log);
    this.verifier = new JwtVerifier({ runtime, ca, saved: this.#savedKeys, nowMs, log });
    this.credentials.onChange(() => this.verifier.follow(this.credentials.issuers));
    this.#quotaStore = kv === null ? undefined : new QuotaStore({
      kv,
      saved: new SavedQuotas(disk, runtime.crc32, log),
      clock: runtime.clock,
      enforce: (rules) => services.quotas.setRules(rules),
      log,
    });
    this.audit = new AuditTrail({
      platform: runtime,
      kv,
      nodeName,
      nowMs,
      onRecord: ({ id: _id, at: _at, node: _node, ...record }) => tell({ kind: "audit", ...record }),
    });
  }

  /** What the service boundary uses. */
  get parts(): Pick<AccessOptions, "tokens" | "credentials" | "verifier" | "audit" | "quotaStore"> {
    const { tokens, credentials, verifier, audit } = this;
    return { tokens, credentials, verifier, audit, quotaStore: this.#quotaStore };
  }

  /** An access token that this node currently accepts. */
  get ownToken(): string | undefined {
    return this.#ownToken;
  }

  /** Reads the issuers' keys and the quotas that were saved before the restart. */
  async load(): Promise<void> {
    await Promise.all([this.#savedKeys.load(), this.#quotaStore?.load()]);
  }

  /** Call once the replicas have been restored. */
  start(): void {
    this.#quotaStore?.start();
    if (!this.tokens.none) this.credentials.follow();
  }

  changeTokens(given: readonly string[], credentials?: readonly TokenCredential[]): void {
    const tokens = rootTokens(given, "changeTokens");
    const configured = checkedTokens(credentials ?? this.credentials.configured);
    checkRootToken(tokens, configured, "a token, or pass no credentials");
    this.#ownToken = tokens[0];
    const [root, others] = [this.tokens.change(tokens), this.credentials.configure(configured)];
    const [added, gone] = [root.added + others.added, root.gone + others.gone];
    if (tokens.length > 0) this.credentials.follow();
    if (added + gone > 0) this.#tell({ kind: "tokens-changed", added, gone });
  }

  /** The audit trail is closed separately, before the node drains. */
  async close(): Promise<void> {
    this.credentials.close();
    await Promise.all([this.verifier.close(), this.#quotaStore?.close()]);
  }
}
