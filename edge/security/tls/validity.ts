/** When a chain of certificates, or a bundle of CAs, is valid. */
import { type CertificateFacts, factsOf, splitPem } from "../../runtime/x509.ts";

/** `pem` is canonical, as `load.ts` returns it. */
export function factsIn(pem: string): CertificateFacts[] {
  return splitPem(pem).map(factsOf);
}

/** The first expiry in the chain. */
export function chainExpiry(chain: readonly CertificateFacts[]): number {
  return Math.min(...needed(chain).map(({ expiresAtMs }) => expiresAtMs));
}

/** Why clients refuse the chain now; null if all its dates are valid. */
export function chainProblem(chain: readonly CertificateFacts[]): string | null {
  const invalid = needed(chain).find((one) => problemOf(one) !== null);
  if (invalid === undefined) return null;
  const what = `certificate ${chain.indexOf(invalid) + 1} of its chain (${JSON.stringify(invalid.subject)})`;
  return `${invalid === chain[0] ? "it" : what} ${problemOf(invalid)}`;
}

/** Null if any of the CAs is valid now. Bundles often keep expired ones. */
export function authoritiesProblem(authorities: readonly CertificateFacts[]): string | null {
  const best = bestOf(authorities), problem = problemOf(best);
  return problem && `it has no valid CA: ${JSON.stringify(best.subject)} ${problem}`;
}

/** The expiry of the CA that has issued the chain. If that is unknown, the last expiry of all. */
export function issuerExpiry(
  authorities: readonly CertificateFacts[],
  chain: readonly CertificateFacts[] = [],
): number {
  const issuers = authorities.filter(({ subject }) => chain.some(({ issuer }) => issuer === subject));
  return bestOf(issuers.length > 0 ? issuers : authorities).expiresAtMs;
}

/** The next expiry among CAs that may each have clients. It is in the past only if all have expired. */
export function nextExpiry(authorities: readonly CertificateFacts[]): number {
  const ahead = unreplaced(authorities).map(({ expiresAtMs }) => expiresAtMs).filter((at) => at > Date.now());
  return ahead.length > 0 ? Math.min(...ahead) : issuerExpiry(authorities);
}

function needed([leaf, ...issuers]: readonly CertificateFacts[]): CertificateFacts[] {
  return [leaf!, ...unreplaced(issuers)];
}

/** A renewed or cross-signed CA has several certificates, of which clients need only one. */
function unreplaced(all: readonly CertificateFacts[]): CertificateFacts[] {
  return all.filter((one) => one === bestOf(all.filter(({ subject }) => subject === one.subject)));
}

/** The one that expires last, preferably among those that are valid now. */
function bestOf(all: readonly CertificateFacts[]): CertificateFacts {
  const valid = all.filter((one) => problemOf(one) === null);
  return (valid.length > 0 ? valid : all).reduce((a, b) => b.expiresAtMs > a.expiresAtMs ? b : a);
}

function problemOf({ validFromMs, expiresAtMs }: CertificateFacts): string | null {
  const now = Date.now();
  if (now > expiresAtMs) return `expired at ${new Date(expiresAtMs).toISOString()}`;
  return now < validFromMs ? `is not valid before ${new Date(validFromMs).toISOString()}` : null;
}
