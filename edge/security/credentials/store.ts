/**
 * The credentials that a node knows: those of its configuration file, and those stored in the configuration group. The
 * stored ones are one JSON value, so that a change is atomic and one read is enough to catch up (docs/design/security.md).
 */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom, reworded } from "../../../core/reasons.ts";
import type { Entry, Kv, Version } from "../../../services/api.ts";
import { sleep } from "../../../services/call/activities.ts";
import { carrying, type Effects } from "../../../services/call/effects.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import { failureLog } from "../../util/failure_log.ts";
import type { Timers } from "../../util/timer.ts";
import { type CredentialChange, full, isSame } from "./changes.ts";
import type { Credential, IssuerCredential, TokenCredential } from "./record.ts";
import { FirstLoads } from "./first_loads.ts";
import { grantWarnings } from "./grant_warnings.ts";

/** In the configuration group, whose keys no data route can name. */
export const credentialsKey = "credentials";

const retryMs = 500;
/** Bounds the compare-and-set retries under concurrent changes. */
const triesMax = 50;
/** The pause between two catch-ups. Unknown tokens cost the configuration group at most 20 reads a second. */
const catchUpPauseMs = 50;
const catchUpTimeoutMs = 3_000;

export interface CredentialStoreOptions {
  /** The store of the configuration group; null if there is none. */
  readonly kv: Kv | null;
  /** Whether the replica has applied all that this node knows to be decided. Earlier states list revoked tokens. */
  readonly isReplayed?: () => boolean;
  readonly log?: (message: string) => void;
}

/** The stored value. */
interface Stored {
  readonly format: number;
  readonly credentials: readonly Credential[];
  /**
   * By name, the first version of this value that had the credential. Default: this version. It is no part of a credential,
   * so no import can backdate it. A change by a node of 0.5.0 drops it.
   */
  readonly createdAt?: Readonly<Record<string, Version | undefined>>;
}

export interface StoreCallOptions {
  readonly signal?: AbortSignal | undefined;
  readonly effects?: Effects | undefined;
  readonly dryRun?: boolean | undefined;
}

export class CredentialStore {
  readonly firstLoads: FirstLoads;
  readonly #clock: Timers;
  readonly #options: CredentialStoreOptions;
  readonly #closing = new AbortController();
  readonly #listeners = new Set<() => void>();
  #configured: readonly TokenCredential[] = [];
  #stored: readonly Credential[] = [];
  /** By `identityOf`: the position of each stored credential. */
  #createdAt = new Map<string, Version>();
  #byName = new Map<string, Credential>();
  #byHash = new Map<string, TokenCredential>();
  #issuers: readonly IssuerCredential[] = [];
  /** The version of `#stored`: null if nothing is stored, undefined until it has been read. */
  #version: string | null | undefined;
  /** The position of the newest read, so that an older one that finishes later is ignored. */
  #position = "";
  #isReadable = true;
  #isFollowing = false;
  /** Settles when the next catch-up may begin. */
  #pause: Promise<unknown> = Promise.resolve();
  #nextCatchUp: Promise<void> | null = null;

  constructor(clock: Timers, options: CredentialStoreOptions = { kv: null }) {
    this.#clock = clock;
    this.#options = options;
    this.firstLoads = new FirstLoads(clock, options.kv);
  }

  /** Those of the configuration file. */
  get configured(): readonly TokenCredential[] {
    return this.#configured;
  }

  /** The same array until an issuer changes. */
  get issuers(): readonly IssuerCredential[] {
    return this.#issuers;
  }

  get tokens(): Iterable<TokenCredential> {
    return this.#byHash.values();
  }

  /** A credential stays the same object until it changes. */
  named(name: string): Credential | undefined {
    return this.#byName.get(name);
  }

  withHash(hash: string): TokenCredential | undefined {
    return this.#byHash.get(hash);
  }

  /** The earliest position at which a stored credential is known to have existed. */
  createdAt(credential: Credential): Version | undefined {
    return this.#createdAt.get(identityOf(credential));
  }

  onChange(listener: () => void): void {
    this.#listeners.add(listener);
  }

  /** Replaces the credentials of the configuration file. A changed one counts as both added and gone. */
  configure(credentials: readonly TokenCredential[]): { readonly added: number; readonly gone: number } {
    const before = this.#configured;
    this.#configured = reusing(before, credentials);
    this.firstLoads.configure(credentials.map(({ hash }) => hash));
    const added = this.#configured.filter((one) => !before.includes(one)).length;
    const gone = before.length - (credentials.length - added);
    if (added + gone > 0) this.#index();
    if (added > 0 && this.#isFollowing) void this.#recordLoads();
    return { added, gone };
  }

  /** Loads the stored credentials in the background, and keeps them current. May be called again. */
  follow(): void {
    if (this.#isFollowing || this.#options.kv === null) return;
    this.#isFollowing = true;
    void this.#follow(this.#options.kv);
    void this.#recordLoads();
  }

  close(): void {
    this.#closing.abort();
  }

  /**
   * Resolves once this node has every credential that was stored before the call. Concurrent callers share one read.
   * Rejects with an error of status 503 if it cannot tell, and then has those of its own replica (docs/design/security.md).
   */
  catchUp(): Promise<void> {
    if (this.#options.kv === null) return Promise.resolve();
    if (this.#nextCatchUp !== null) return this.#nextCatchUp;
    const next = this.#nextCatchUp = this.#pause.then(async () => {
      // A read that has begun may miss what later callers expect.
      this.#nextCatchUp = null;
      await this.#read({ timeoutMs: catchUpTimeoutMs }).catch(async (error) => {
        if (this.#options.isReplayed?.()) await this.#read({ consistency: "local" }).catch(() => {});
        this.#cannotVerify(error);
      });
    });
    const pause = (): Promise<void> => sleep(this.#clock.after, catchUpPauseMs, this.#closing.signal);
    this.#pause = next.then(pause, pause);
    return next;
  }

  /** The stored credentials. `local` needs no quorum, and may be stale. */
  async list(isLocal: boolean, signal?: AbortSignal): Promise<readonly Credential[]> {
    const call = signal === undefined ? {} : { signal };
    const entry = await (isLocal ? this.#kv.get(credentialsKey, { consistency: "local" }) : this.#read(call))
      .catch((error) => explain(error, "list the credentials"));
    return decode(entry)?.credentials ?? newerFormat();
  }

  /** Applies `make` with compare-and-set, and calls it again after a conflict. Returns whether anything changed. */
  async change(make: CredentialChange, { signal, effects, dryRun }: StoreCallOptions): Promise<boolean> {
    const call = signal === undefined ? {} : { signal };
    const failed = (error: unknown): never => explain(error, "change the credentials");
    for (let tries = 0; tries < triesMax; tries++) {
      const entry = await this.#read(call).catch(failed);
      const stored = decode(entry)?.credentials ?? newerFormat();
      const credentials = make(stored);
      if (credentials === stored) return false;
      const createdAt = Object.fromEntries(credentials.map((one) => [one.name, this.createdAt(one)]));
      const { valueBytesMax } = defaultServiceLimits;
      const bare: Stored = { format: formatOf(credentials), credentials };
      // The positions must not block a revocation. Without them, credentials only reach less history.
      const next = encode({ ...bare, createdAt }).length > valueBytesMax ? bare : { ...bare, createdAt };
      const bytes = encode(next);
      if (bytes.length > valueBytesMax) {
        throw full("bytes of credentials and revoked subjects", valueBytesMax);
      }
      if (dryRun) return true;
      const options = carrying({ ...call, ifVersion: entry?.version ?? null }, effects);
      const result = await this.#kv.put(credentialsKey, { bytes, type: "application/json" }, options).catch(
        failed,
      );
      if (!result.ok) continue;
      // The change is in effect at this node before its caller is told.
      this.#adopt(result.version, result.version, () => next);
      return true;
    }
    throw new CarillonError(
      "overloaded",
      "Cannot change the credentials: too many concurrent changes; try again",
      {
        retryable: true,
      },
    );
  }

  get #kv(): Kv {
    if (this.#options.kv !== null) return this.#options.kv;
    throw new CarillonError("config", "Cannot store credentials: this cluster has no configuration group");
  }

  async #read(options: Parameters<Kv["read"]>[1]): Promise<Entry | null> {
    const { entry, position } = await this.#kv.read(credentialsKey, options);
    this.#adopt(position, entry?.version ?? null, () => decode(entry));
    if (!this.#isReadable) newerFormat();
    return entry;
  }

  #adopt(position: string, version: string | null, read: () => Stored | null): void {
    if (position < this.#position) return;
    this.#position = position;
    if (version === this.#version) return;
    const stored = read();
    this.#version = version;
    // A format that this release cannot read may have revoked any of them.
    this.#isReadable = stored !== null;
    const known = new Set(this.#stored);
    this.#stored = reusing(this.#stored, stored?.credentials ?? []);
    const positions = new Map(Object.entries(stored?.createdAt ?? {}));
    this.#createdAt = new Map(
      this.#stored.map((one) => [identityOf(one), positions.get(one.name) ?? version!]),
    );
    for (const warning of this.#stored.filter((one) => !known.has(one)).flatMap(grantWarnings)) {
      this.#options.log?.(`The ${warning}`);
    }
    this.#index();
  }

  #index(): void {
    // The configuration file takes precedence for a name.
    this.#byName = new Map([...this.#stored, ...this.#configured].map((one) => [one.name, one]));
    const all = [...this.#byName.values()];
    this.#byHash = new Map(all.flatMap((one) => one.hash === undefined ? [] : [[one.hash, one]]));
    const issuers = all.filter((one): one is IssuerCredential => one.issuer !== undefined);
    const known = this.#issuers;
    if (issuers.length !== known.length || issuers.some((one, at) => one !== known[at])) {
      this.#issuers = issuers;
    }
    for (const listener of this.#listeners) listener();
  }

  async #follow(kv: Kv): Promise<void> {
    const { signal } = this.#closing;
    const onFailure = failureLog(this.#options.log ?? (() => {}), "Cannot follow the credentials");
    while (!signal.aborted) {
      const begun = new AbortController();
      void this.#poll(AbortSignal.any([signal, begun.signal]));
      try {
        // A watch begins once a quorum has confirmed the replica, so these local reads are current.
        for await (const _ of kv.watch({ key: credentialsKey }, { signal })) {
          begun.abort();
          await this.#read({ consistency: "local" });
        }
      } catch (error) {
        if (signal.aborted || error instanceof CarillonError && error.code === "closed") return;
        // After a recovery, the replica may continue from an earlier position.
        this.#position = "";
        onFailure(error);
        await sleep(this.#clock.after, retryMs, signal);
      } finally {
        begun.abort();
      }
    }
  }

  async #recordLoads(): Promise<void> {
    const { signal } = this.#closing;
    while (!signal.aborted) {
      try {
        return await this.firstLoads.record(signal);
      } catch (error) {
        if (error instanceof CarillonError && error.code === "closed") return;
        await sleep(this.#clock.after, retryMs, signal);
      }
    }
  }

  /** Stands in for the watch until that has a quorum. The replica may advance meanwhile. */
  async #poll(signal: AbortSignal): Promise<void> {
    for (;;) {
      await sleep(this.#clock.after, retryMs, signal);
      if (signal.aborted) return;
      await this.catchUp().catch(() => {});
    }
  }

  #cannotVerify(cause: unknown): never {
    if (cause instanceof CarillonError && cause.code === "closed") {
      throw new CarillonError("closed", "Cannot verify the token: this node is closing; ask another node", {
        cause,
      });
    }
    const advice = "try again or ask another node. Root tokens still work";
    const details = { retryable: true, retryAfterMs: 1_000, cause };
    if (this.#version !== undefined && this.#isReadable) {
      const why = "this node does not know it, and cannot ask the configuration group whether it is new";
      const parts = { kind: "unknown-token", action: "verify the token", text: why } as const;
      throw errorFrom("no-quorum", { ...parts, remark: `; ${advice}` }, details);
    }
    const why = "this node has not loaded the cluster's credentials";
    throw new CarillonError("joining", `Cannot verify the token: ${why}; ${advice}`, details);
  }
}

/** It outlasts a change of grants. */
function identityOf({ name, hash, issuer }: Credential): string {
  return hash ?? JSON.stringify([name, issuer.iss, issuer.aud]);
}

/** `next`, with the objects of `before` for credentials that have not changed. */
function reusing<T extends Credential>(before: readonly T[], next: readonly T[]): readonly T[] {
  const byName = new Map(before.map((one) => [one.name, one]));
  return next.map((one) => {
    const known = byName.get(one.name);
    return known !== undefined && isSame(known, one) ? known : one;
  });
}

/** Format 2 has `requires`. A reader that ignored it would accept the JWTs that it excludes. */
function formatOf(credentials: readonly Credential[]): 1 | 2 {
  return credentials.some(({ issuer }) => issuer?.requires !== undefined) ? 2 : 1;
}

function encode(stored: Stored): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(stored));
}

/** Null for a format that this release cannot read. */
function decode(entry: Entry | null): Stored | null {
  const value = entry?.json<Stored>() ?? { format: 1, credentials: [] };
  return value.format === 1 || value.format === 2 ? value : null;
}

function newerFormat(): never {
  throw new CarillonError(
    "config",
    "Cannot read the credentials: a newer version wrote them; upgrade this node",
  );
}

/** Rewords errors of the KV store, which would mention an internal key. */
export function explain(error: unknown, action: string): never {
  if (!(error instanceof CarillonError) || !["timeout", "no-quorum"].includes(error.code)) throw error;
  const { code, outcome } = error;
  const why = code === "timeout" ? "did not respond" : "has no quorum";
  const effect = outcome === "none" ? "Nothing was changed" : "The change may still be applied";
  throw reworded(error, {
    action,
    text: `the configuration group ${why}`,
    remark: `. ${effect}`,
    next: "carillon doctor",
  });
}
