/** A verifier with one issuer, and clocks that only the test advances. */
import { runtime } from "#runtime";
import type { CarillonError } from "../../core/errors.ts";
import type { Caller } from "../../edge/access/caller.ts";
import { SavedKeys } from "../../edge/access/jwt/saved_keys.ts";
import { JwtVerifier } from "../../edge/access/jwt/verifier.ts";
import type { IssuerTerms } from "../../edge/admin/api.ts";
import { createIssuer } from "../../edge/admin/issuers.ts";
import type { IssuerCredential } from "../../edge/security/credentials/record.ts";
import { ManualClock } from "../harness/manual_clock.ts";
import { ownKeys } from "../harness/provider.ts";

/** Validates the terms as `createIssuer` does, and stores nothing. */
export function issuerOf(terms: Partial<IssuerTerms>): Promise<IssuerCredential> {
  const admin = { importCredentials: () => Promise.resolve({ changed: [] }) };
  return createIssuer(admin, "web", { ...ownKeys, ...terms }, {}, Date.now());
}

export class TestVerifier {
  elapsedMs = 0;
  issuers: readonly IssuerCredential[];
  readonly logged: string[] = [];
  /** Drives the scheduled fetches. */
  readonly timers = new ManualClock();
  readonly verifier: JwtVerifier;

  constructor(issuer: IssuerCredential, saved: SavedKeys = new SavedKeys(null, runtime.crc32, () => {})) {
    this.verifier = new JwtVerifier({
      nowMs: () => Date.now() + this.elapsedMs,
      runtime: {
        ...runtime,
        clock: {
          ...runtime.clock,
          mono: () => this.elapsedMs,
          after: (ms, callback) => this.timers.wakeAt(this.timers.now().mono + ms, callback),
        },
      },
      saved,
      log: (message) => this.logged.push(message),
    });
    this.issuers = [issuer];
  }

  async verify(token: string, address: string | null = null): Promise<Caller | null> {
    return await this.verifier.verify(token, this.issuers, () => address);
  }

  /** `accepted`, `unlisted`, or the error's code. */
  outcome(token: string, address?: string): Promise<string> {
    return this.verify(token, address).then(
      (caller) => caller === null ? "unlisted" : "accepted",
      (error: CarillonError) => error.code,
    );
  }
}

export async function verifierOf(terms: Partial<IssuerTerms>): Promise<TestVerifier> {
  return new TestVerifier(await issuerOf(terms));
}

/** How often each outcome occurs. */
export function tally(outcomes: readonly (string | number)[]): Record<string, number> {
  const counts: Record<string, number> = {};
  for (const outcome of outcomes) counts[outcome] = (counts[outcome] ?? 0) + 1;
  return counts;
}
