/** Changes of the stored credentials, as functions from one list to the next. The same list means no change. */
import type { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { clockToleranceMs } from "./issuer.ts";
import { checkDistinct, credentialsMax } from "./parse.ts";
import { type Credential, type IssuerCredential, revokedSubjectsMax } from "./record.ts";

export type CredentialChange = (stored: readonly Credential[]) => readonly Credential[];

/** All credentials are one value, of at most 1 MiB. The other half is reserved for revoked subjects. */
export const credentialBytesMax = 512 << 10;
/** A revocation outlasts the longest JWT by this much, which covers differences between clocks. */
const clockMarginMs = 3_600_000;

/** `existing`: what to do if a name is taken by a different credential. By default, nothing is changed. */
export function add(added: readonly Credential[], existing?: "keep" | "replace"): CredentialChange {
  return (stored) => {
    const byName = new Map(stored.map((credential) => [credential.name, credential]));
    let isChanged = false;
    for (const credential of added) {
      const known = byName.get(credential.name);
      const next = withRevocationsOf(known, credential);
      if (known !== undefined && (existing === "keep" || isSame(known, next))) continue;
      if (known !== undefined && existing === undefined) throw taken(known.name);
      byName.set(next.name, next);
      isChanged = true;
    }
    if (!isChanged) return stored;
    const all = [...byName.values()].sort((a, b) => a.name < b.name ? -1 : 1);
    checkDistinct(all);
    if (all.length > credentialsMax) throw full("credentials", credentialsMax);
    const json = JSON.stringify(all.map((one) => ({ ...one, revokedSubjects: undefined })));
    if (new TextEncoder().encode(json).length > credentialBytesMax) {
      throw full("bytes of credentials", credentialBytesMax);
    }
    return all;
  };
}

export function remove(name: string): CredentialChange {
  return (stored) =>
    stored.some((one) => one.name === name) ? stored.filter((one) => one.name !== name) : stored;
}

/** Refuses the JWTs that a subject has now, and drops the revocations whose JWTs have all expired. */
export function revokeSubject(name: string, subject: string, nowMs: number): CredentialChange {
  return (stored) => {
    const known = stored.find((one) => one.name === name);
    if (known === undefined) return stored;
    if (known.issuer === undefined) {
      throw errorFrom("bad-request", {
        action: `revoke a subject of "${name}"`,
        text: "it is a token, and only issuers have subjects",
        remark: ". Nothing was changed",
      });
    }
    const oldestMs = nowMs - known.issuer.maxLifetimeMs - clockMarginMs;
    const needed = known.revokedSubjects?.filter(({ atMs }) => atMs >= oldestMs) ?? [];
    // A JWT that exists now may be dated this far ahead.
    const next = withRevocations(known, [...needed, { subject, atMs: nowMs + clockToleranceMs }]);
    return stored.map((one) => one === known ? next : one);
  };
}

export function isSame(a: Credential, b: Credential): boolean {
  return JSON.stringify(a) === JSON.stringify(b);
}

/** Replacing an issuer must not make revoked JWTs valid again. */
function withRevocationsOf(known: Credential | undefined, next: Credential): Credential {
  if (known?.issuer === undefined || next.issuer === undefined || known.revokedSubjects === undefined) {
    return next;
  }
  return withRevocations(next, [...known.revokedSubjects, ...next.revokedSubjects ?? []]);
}

function withRevocations(
  credential: IssuerCredential,
  revocations: NonNullable<IssuerCredential["revokedSubjects"]>,
): IssuerCredential {
  const latest = new Map<string, number>();
  for (const { subject, atMs } of revocations) latest.set(subject, Math.max(atMs, latest.get(subject) ?? 0));
  if (latest.size > revokedSubjectsMax) throw full("revoked subjects of one issuer", revokedSubjectsMax);
  return { ...credential, revokedSubjects: Array.from(latest, ([subject, atMs]) => ({ subject, atMs })) };
}

function taken(name: string): CarillonError {
  return errorFrom("exists-differently", {
    action: `add credential "${name}"`,
    text: "it exists",
    remark: `. Nothing was changed; use another name, or first run: carillon token revoke ${name}`,
  }, { facts: { credential: name } });
}

export function full(things: string, limit: number): CarillonError {
  return errorFrom("too-large", {
    text: `Cannot store more than ${limit} ${things}`,
    remark: ". Nothing was changed; revoke credentials that are no longer needed",
  }, { facts: { limit } });
}
