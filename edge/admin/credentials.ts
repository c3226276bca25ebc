/** Administers the credentials of the node in this process. */
import type { Now } from "../../core/ids.ts";
import { errorFrom } from "../../core/reasons.ts";
import { effectsOf } from "../../services/call/effects.ts";
import { clusterMs, type NodeHealth, timeAt } from "../health/health.ts";
import { unixMillis } from "../runtime.ts";
import {
  add,
  type CredentialChange,
  isSame,
  remove,
  revokeSubject,
} from "../security/credentials/changes.ts";
import { grantWarnings } from "../security/credentials/grant_warnings.ts";
import { parseCredential, parseCredentials, parseName } from "../security/credentials/parse.ts";
import { type Credential, type CredentialTerms, subjectName } from "../security/credentials/record.ts";
import { hashOf, newToken } from "../security/credentials/secret.ts";
import type { CredentialStore } from "../security/credentials/store.ts";
import { parse } from "../util/schema.ts";
import type { Platform } from "../util/timer.ts";
import type { CreatedToken, ImportOptions, ImportResult, RevokeOptions } from "./api.ts";
import { type TokenOptions, TokenTerms } from "./arguments.ts";
import { withExpiry } from "./issuers.ts";

export interface CredentialSources {
  readonly platform: Platform;
  readonly credentials: CredentialStore;
  /** The node's root tokens. */
  readonly tokens: { readonly none: boolean };
  readonly now: () => Now;
  readonly health?: NodeHealth;
}

/** Validates the terms of a new token, and turns `validMs` into a time. */
export function tokenTerms(name: string, given: TokenTerms, nowMs: number): CredentialTerms {
  const place = `credential "${parseName(name)}"`;
  const terms = withExpiry(parse(TokenTerms, given, place), nowMs, place);
  const { name: _name, hash: _hash, ...parsed } = parseCredential({ ...terms, name, hash: hashOf("") });
  return parsed;
}

export async function createToken(
  sources: CredentialSources,
  name: string,
  given: TokenTerms,
  options: TokenOptions = {},
): Promise<CreatedToken> {
  const terms = tokenTerms(name, given, clusterMs(sources.now().wall, sources.health));
  const { token, credential } = newToken(name, terms, sources.platform.entropy);
  await store(sources, [credential], add([credential]), options);
  return { name, ...terms, token: options.dryRun ? null : token };
}

export async function importCredentials(
  sources: CredentialSources,
  given: readonly Credential[],
  options: ImportOptions = {},
): Promise<ImportResult> {
  const credentials = parseCredentials(given);
  let changed: readonly string[] = [];
  await store(sources, credentials, (stored) => {
    const next = add(credentials, options.existing)(stored);
    const before = new Set(stored);
    changed = next.filter((one) => !before.has(one)).map(({ name }) => name);
    return next;
  }, options);
  return { changed };
}

export async function revokeCredential(
  { credentials, now, health }: CredentialSources,
  name: string,
  options: RevokeOptions = {},
): Promise<{ readonly existed: boolean }> {
  checkNotConfigured(
    credentials,
    parseName(name),
    "revoke",
    "remove its [[tokens]] entry at every node instead",
  );
  const { subject, signal, dryRun } = options;
  // By a wrong clock, this revocation would miss the subject's JWTs, or earlier ones would be dropped as outdated.
  const nowMs = Math.ceil(unixMillis(timeAt(now().wall, health).time));
  const change = subject === undefined
    ? remove(name)
    : revokeSubject(name, parse(subjectName, subject, "this subject"), nowMs);
  return { existed: await credentials.change(change, { signal, dryRun, effects: effectsOf(options) }) };
}

async function store(
  { credentials, tokens }: CredentialSources,
  added: readonly Credential[],
  change: CredentialChange,
  options: TokenOptions,
): Promise<void> {
  if (added.length === 0) return;
  if (tokens.none) {
    throw errorFrom("bad-request", {
      action: "add a credential",
      text: "this node has no root token, so it accepts every request anyway",
      remark:
        ". Nothing was changed; first set listen.token at every node, or run: carillon dev --token SECRET",
    });
  }
  for (const { name } of added) checkNotConfigured(credentials, name, "add", "use another name");
  for (const credential of options.insist ? [] : added) {
    const [mistake] = grantWarnings(credential);
    if (mistake === undefined) continue;
    const known = credentials.named(credential.name);
    if (known !== undefined && isSame(known, credential)) continue;
    throw errorFrom("bad-request", {
      action: `add credential "${credential.name}"`,
      text: mistake.replace(/^credential "[^"]+"/, "it"),
      remark: ". Nothing was changed; if you mean it, add insist (on the command line, --insist)",
    }, { facts: { credential: credential.name, option: "insist" } });
  }
  await credentials.change(change, {
    signal: options.signal,
    dryRun: options.dryRun,
    effects: effectsOf(options),
  });
}

function checkNotConfigured(
  { configured }: CredentialStore,
  name: string,
  verb: string,
  advice: string,
): void {
  if (configured.every((one) => one.name !== name)) return;
  throw errorFrom("bad-request", {
    action: `${verb} credential "${name}"`,
    text: "it is listed in this node's configuration",
    remark: `. Nothing was changed; ${advice}`,
  }, { facts: { credential: name } });
}
