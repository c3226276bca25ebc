/** Recognizes and explains TLS failures, which each runtime reports differently. None of them has sent a request. */
import { CarillonError } from "../../core/errors.ts";
import type { Timers } from "../util/timer.ts";
import type { Outgoing } from "./send.ts";

/** The fact `tls` of an `unreachable` error. */
export type TlsFailure =
  | "unknown-ca"
  | "expired"
  | "not-yet-valid"
  | "wrong-name"
  | "invalid-certificate"
  | "not-tls"
  | "tls-only";

/** By the codes of Node and Bun, and the messages of Deno. The first match applies. */
const signs: readonly (readonly [failure: TlsFailure, code: RegExp, message: RegExp | null])[] = [
  ["tls-only", /^TLS_ONLY$/, null],
  ["expired", /^CERT_HAS_EXPIRED$/, /invalid peer certificate: (certificate expired|Expired)/],
  [
    "not-yet-valid",
    /^CERT_NOT_YET_VALID$/,
    /invalid peer certificate: (certificate not valid yet|NotValidYet)/,
  ],
  [
    "wrong-name",
    /^(ERR_TLS_CERT_ALTNAME_INVALID|HOSTNAME_MISMATCH)$/,
    /invalid peer certificate: (certificate not valid for name|NotValidForName)/,
  ],
  [
    "unknown-ca",
    /^(UNABLE_TO_(VERIFY_LEAF_SIGNATURE|GET_ISSUER_CERT(_LOCALLY)?)|.*SELF_SIGNED_CERT.*|CERT_UNTRUSTED)$/,
    /invalid peer certificate: UnknownIssuer/,
  ],
  [
    "invalid-certificate",
    /^(CERT_(SIGNATURE_FAILURE|REVOKED|REJECTED)|INVALID_(CA|PURPOSE)|PATH_LENGTH_EXCEEDED)$/,
    /invalid peer certificate: /,
  ],
  [
    "not-tls",
    /^ERR_SSL_(WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG)$/,
    /^EPROTO: The TLS handshake failed|\(Connect\): received corrupt message/,
  ],
];

export const tlsReasons: Readonly<Record<TlsFailure, string>> = {
  "unknown-ca": "its certificate is not signed by a trusted CA; " +
    "give the CA's certificate as --ca or the option ca, and check that tls.cert has the full chain",
  expired: "its certificate has expired; renew it, or correct this machine's clock",
  "not-yet-valid": "its certificate is not valid yet; check the clocks of this machine and of the issuer",
  "wrong-name":
    "its certificate is not for this host; use a name or address that it lists, or issue one for this host",
  "invalid-certificate": "its certificate is not valid for a TLS server; issue a new one",
  "not-tls":
    "the TLS handshake failed, so this port probably serves plain HTTP; use http://, or set tls.cert on the node",
  "tls-only": "this port accepts only TLS; use https://",
};

export function tlsFailureOf(error: unknown): TlsFailure | null {
  for (let cause = error; cause instanceof Error; cause = cause.cause) {
    // Its message may quote a user's key.
    if (cause instanceof CarillonError) continue;
    const { code, message } = cause as Error & { readonly code?: unknown };
    const found = signs.find(([, codes, messages]) => codes.test(String(code)) || messages?.test(message));
    if (found !== undefined) return found[0];
  }
  return null;
}

type Sender<T> = (url: string, outgoing: Outgoing) => Promise<T>;

const probeMs = 2_000;

/**
 * A TLS port closes a plain connection without a response, which looks like a node that crashed during the request. This
 * wrapper tells the two apart with probes that carry no token. `isUnsent`: errors that need no probe.
 */
export function detectingTlsPorts<T>(
  clock: Timers,
  send: Sender<T>,
  probe: Sender<unknown>,
  isUnsent: (error: unknown) => boolean,
): Sender<T> {
  /** The origin of the last response, until a request fails. It may have applied that request, and restarted with TLS. */
  let responsive: string | null = null;
  return (url, outgoing) => {
    if (!url.startsWith("http:")) return send(url, outgoing);
    const origin = url.slice(0, url.indexOf("/", "http://".length));
    const wasResponsive = origin === responsive;
    return send(url, outgoing).then((answer) => {
      responsive = origin;
      return answer;
    }, async (error: unknown) => {
      if (outgoing.signal.aborted || isUnsent(error)) throw error;
      const mayHaveApplied = wasResponsive || origin === responsive;
      if (origin === responsive) responsive = null;
      if (mayHaveApplied || !await acceptsOnlyTls(clock, origin, probe, outgoing.signal)) throw error;
      throw Object.assign(new Error(tlsReasons["tls-only"]), { code: "TLS_ONLY" });
    });
  };
}

async function acceptsOnlyTls(
  clock: Timers,
  origin: string,
  probe: Sender<unknown>,
  caller: AbortSignal,
): Promise<boolean> {
  const stop = new AbortController();
  const abort = (): void => stop.abort();
  const cancelTimer = clock.after(probeMs, abort);
  caller.addEventListener("abort", abort);
  const { hostname, port } = new URL(origin);
  const ask = (scheme: string): Promise<unknown> =>
    probe(`${scheme}://${hostname}:${port || 80}/livez`, {
      method: "HEAD",
      headers: {},
      signal: stop.signal,
    });
  try {
    const hasTls = await ask("https").then(
      () => true,
      (error) => (tlsFailureOf(error) ?? "not-tls") !== "not-tls",
    );
    // Some proxies serve both on one port.
    return hasTls && await ask("http").then(() => false, () => !stop.signal.aborted);
  } finally {
    cancelTimer();
    caller.removeEventListener("abort", abort);
  }
}
