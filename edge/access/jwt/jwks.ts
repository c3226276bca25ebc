/** Downloads the key set (JWKS) of an identity provider, directly or through its OpenID Connect discovery document. */
import { directly } from "#runtime";
import { reasonOf } from "../../requests/failure.ts";
import { newHttp1Client } from "../../requests/http_client.ts";
import { passByFetch, type Send, sendBy } from "../../requests/send.ts";
import { tlsFailureOf } from "../../requests/tls_failure.ts";
import type { Runtime } from "../../runtime.ts";
import { systemAuthorities } from "../../runtime/system_authorities.ts";
import type { Fields } from "../../security/credentials/fields.ts";
import { isLoopback, type Issuer, jwksUrl } from "../../security/credentials/issuer.ts";
import { PublicKey } from "../../security/credentials/public_key.ts";
import { parse } from "../../util/schema.ts";
import { joined } from "../../util/text.ts";

export const jwksBytesMax = 256 << 10;
export const jwksKeysMax = 100;
export const jwksTimeoutMs = 5_000;

/** It refuses redirects, which could lead to a plain HTTP or internal address. */
const sendByDefault = sendBy(passByFetch((url) => isLoopback(new URL(url)) ? directly() : {}));

/**
 * Skips the keys that cannot verify signatures. `ca`: CAs to trust besides the system's, as PEM. An error gives the reason,
 * and nothing of the response's body.
 */
export async function fetchJwks(
  issuer: Issuer,
  ca: string | undefined,
  closing: AbortSignal,
  runtime: Runtime,
): Promise<readonly PublicKey[]> {
  const first = await fetchJson(issuer.jwks!, ca, closing, runtime);
  const isDiscovery = first.keys === undefined && first.jwks_uri !== undefined;
  const { keys } = isDiscovery ? await fetchJson(discovered(issuer, first), ca, closing, runtime) : first;
  if (!Array.isArray(keys)) {
    throw new Error(
      'the response is not JSON with a list "keys"; set --jwks to the jwks_uri of the identity provider',
    );
  }
  if (keys.length > jwksKeysMax) throw new Error(`it lists more than ${jwksKeysMax} keys`);
  return keys.flatMap((key) => {
    try {
      return [parse(PublicKey, key, "a key")];
    } catch {
      return [];
    }
  });
}

/** Returns the URL of the JWKS. */
function discovered({ iss, jwks }: Issuer, document: Fields): string {
  if (document.issuer !== iss) {
    throw new Error(
      'the "issuer" of its discovery document differs from --iss, which must match exactly, also in a final "/"',
    );
  }
  const url = parse(jwksUrl, document.jwks_uri, "the jwks_uri of its discovery document");
  const [source, target] = [new URL(jwks!), new URL(url)];
  if (source.protocol === "https:" && target.protocol !== "https:") {
    throw new Error("the jwks_uri of its discovery document is not an https:// URL");
  }
  return url;
}

/** Returns no fields for a response that is not JSON. */
async function fetchJson(
  url: string,
  ca: string | undefined,
  closing: AbortSignal,
  runtime: Runtime,
): Promise<Fields> {
  const bytes = await download(url, ca, closing, runtime);
  try {
    return JSON.parse(new TextDecoder().decode(bytes)) ?? {};
  } catch {
    // The parser's message would quote the body.
    return {};
  }
}

async function download(
  url: string,
  ca: string | undefined,
  closing: AbortSignal,
  runtime: Runtime,
): Promise<Uint8Array> {
  closing.throwIfAborted();
  const ending = new AbortController();
  const end = (): void => ending.abort();
  const cancelTimer = runtime.clock.after(jwksTimeoutMs, end);
  closing.addEventListener("abort", end);
  try {
    if (runtime.request !== undefined) return await read(sendBy(runtime.request), url, ending.signal);
    // Two attempts, because a runtime that is given CAs may drop its own, which public providers need.
    return await read(sendByDefault, url, ending.signal).catch(async (error: unknown) => {
      if (tlsFailureOf(error) === null) throw error;
      const others = `${ca ?? ""}\n${await systemAuthorities()}`.trim();
      if (others === "") throw error;
      const client = await newHttp1Client(() => !isLoopback(new URL(url)), others);
      return await read(client.send, url, ending.signal).finally(() => client.close());
    });
  } catch (error) {
    throw new Error(
      ending.signal.aborted ? `no response within ${jwksTimeoutMs / 1_000} s` : reasonOf(error),
    );
  } finally {
    cancelTimer();
    closing.removeEventListener("abort", end);
    end();
  }
}

async function read(send: Send, url: string, signal: AbortSignal): Promise<Uint8Array> {
  const headers = { accept: "application/jwk-set+json, application/json" };
  const response = await send(url, { method: "GET", headers, signal });
  if (response.status !== 200) throw new Error(`the response has status ${response.status}`);
  const chunks: Uint8Array[] = [];
  let length = 0;
  for await (const chunk of response.chunks()) {
    length += chunk.byteLength;
    if (length > jwksBytesMax) throw new Error(`the response is longer than ${jwksBytesMax} bytes`);
    chunks.push(chunk);
  }
  return joined(chunks);
}
