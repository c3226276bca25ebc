/** Loads and validates a server's certificate and key, and a client's CA. Errors name the setting and the cause. */
import type { PemPair } from "../../runtime.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import { type CertificateFacts, checkServable, factsOf, isKeyOf, readPemFile } from "../../runtime/x509.ts";
import { decodeText } from "../../util/text.ts";
import { certificatesIn, isPemText, pemOf, privateKeyIn, unusable } from "./pem.ts";
import { chainExpiry } from "./validity.ts";

/** Each is the path of a file, or PEM text. */
export interface PairSources {
  readonly cert: string;
  readonly key: string;
}

export interface Certificate extends Pick<CertificateFacts, "serial" | "hosts"> {
  /** The leaf first. */
  readonly chain: readonly CertificateFacts[];
  /** The first expiry in the chain. */
  readonly expiresAtMs: number;
  /** In canonical PEM, which every runtime accepts. `cert` is the whole chain. */
  readonly pair: PemPair;
}

interface Source {
  readonly text: string;
  /** For messages. It never contains PEM text. */
  readonly what: string;
}

/** Throws `config`. Dates are not checked. `names`: the settings or flags. */
export async function loadCertificate(
  sources: PairSources,
  names = { cert: "tls.cert", key: "tls.key" },
): Promise<Certificate> {
  const [cert, key] = [await readSource(sources.cert, names.cert), await readSource(sources.key, names.key)];
  const chain = chainIn(cert);
  const pair = { cert: chain.join(""), key: pemOf(privateKeyIn(key.text, key.what)) };
  const index = attempt(
    key.what,
    "the key is damaged, or of an unsupported type",
    () => chain.findIndex((cert) => isKeyOf({ cert, key: pair.key })),
  );
  if (index === -1) throw unusable(key.what, `it is not the key of the certificate in ${cert.what}`);
  if (index > 0) {
    throw unusable(cert.what, "the node's certificate must come first, followed by those of its issuers");
  }
  attempt(cert.what, "the TLS library refuses it", () => checkServable(pair));
  const facts = chain.map(factsOf);
  return { ...facts[0]!, chain: facts, expiresAtMs: chainExpiry(facts), pair };
}

/** Returns the certificates in canonical PEM. `name`: the option or flag. Throws `config`. */
export async function loadAuthorities(source: string | Uint8Array, name: string): Promise<string> {
  return chainIn(await readSource(source, name)).join("");
}

/** Throws `config`. */
export async function readSource(source: string | Uint8Array, name: string): Promise<Source> {
  if (source instanceof Uint8Array) return sourceOf(source, name);
  if (typeof source !== "string" || source === "") {
    throw unusable(name, "it must be the path of a file, or PEM text");
  }
  if (isPemText(source)) return { text: source, what: name };
  const what = `${name} ${source}`;
  const bytes = await readPemFile(source).catch((error: unknown) => {
    throw unusable(what, describeSystemError(error), error);
  });
  return sourceOf(bytes, what);
}

function sourceOf(bytes: Uint8Array, what: string): Source {
  const decoded = decodeText(bytes);
  if ("text" in decoded) return { text: decoded.text, what };
  throw unusable(
    what,
    `${decoded.problem}, or convert it to PEM with one of: openssl x509 -inform DER -in FILE (a certificate), ` +
      "openssl pkey -inform DER -in FILE (a key), openssl pkcs12 -nodes -in FILE",
  );
}

function chainIn({ text, what }: Source): string[] {
  const chain = certificatesIn(text, what).map(pemOf);
  chain.forEach((cert, index) => attempt(what, `certificate ${index + 1} is damaged`, () => factsOf(cert)));
  return chain;
}

function attempt<T>(what: string, why: string, action: () => T): T {
  try {
    return action();
  } catch (error) {
    throw unusable(what, `${why} (${(error as Error).message.split("\n")[0]})`, error);
  }
}
