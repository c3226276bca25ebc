/** Reads certificate files, and inspects certificates and keys with the runtime's own parser. */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { readFile, stat } from "node:fs/promises";
import { isIP } from "node:net";
import { connect, createSecureContext } from "node:tls";
import type { PemPair } from "../runtime.ts";
import { pipedBytes } from "./pipes.ts";

export interface CertificateFacts {
  readonly serial: string;
  readonly subject: string;
  readonly issuer: string;
  readonly validFromMs: number;
  readonly expiresAtMs: number;
  readonly isAuthority: boolean;
  /** Its DNS names and IP addresses. The spelling of IPv6 addresses depends on the runtime. */
  readonly hosts: readonly string[];
}

/** Five times the bundle of all public CAs. */
export const pemBytesMax: number = 1 << 20;

/** Follows symbolic links, and reads pipes. Throws a system error, or one whose message is a clause. */
export async function readPemFile(path: string): Promise<Uint8Array> {
  const piped = pipedBytes(path);
  const found = piped === null ? await stat(path) : null;
  if (found?.isCharacterDevice() || found?.isBlockDevice()) throw new Error("it is a device, not a file");
  if ((piped?.byteLength ?? found!.size) > pemBytesMax) throw new Error("it is larger than 1 MiB");
  return piped ?? await readFile(path);
}

/** Of one certificate in PEM. Throws if it is damaged. */
export function factsOf(cert: string): CertificateFacts {
  const { serialNumber, subject = "", issuer = "", validFrom, validTo, ca, subjectAltName = "" } =
    new X509Certificate(cert);
  return {
    serial: serialNumber,
    subject,
    issuer,
    validFromMs: Date.parse(validFrom),
    expiresAtMs: Date.parse(validTo),
    isAuthority: ca,
    hosts: subjectAltName.split(", ").flatMap((name) => /^(?:DNS|IP Address):(.+)$/.exec(name)?.[1] ?? []),
  };
}

/** Throws if the key is damaged. */
export function isKeyOf({ cert, key }: PemPair): boolean {
  return new X509Certificate(cert).checkPrivateKey(createPrivateKey(key));
}

/** Throws if the TLS library refuses the pair, for example because the key is too short. */
export function checkServable({ cert, key }: PemPair): void {
  createSecureContext({ cert, key });
}

/** The certificates of a text in canonical PEM. */
export function splitPem(pem: string): string[] {
  return pem.split(/(?=-----BEGIN )/);
}

/** False also if the runtime does not support the algorithm. */
export function isSignedBy(certificate: X509Certificate, ca: string): boolean {
  try {
    return certificate.verify(new X509Certificate(ca).publicKey);
  } catch {
    return false;
  }
}

/** The certificate that an https:// URL serves. It is not verified, so nothing is sent. */
export function servedFacts(url: string): Promise<CertificateFacts> {
  const { hostname, port } = new URL(url);
  const host = hostname.replace(/^\[|\]$/g, "");
  const options = { host, port: Number(port || 443), ...isIP(host) === 0 && { servername: host } };
  return new Promise((resolve, reject) => {
    const socket = connect({ ...options, rejectUnauthorized: false }, () => {
      const { raw } = socket.getPeerCertificate();
      socket.destroy();
      if (raw === undefined) reject(new Error("it has sent no certificate"));
      else resolve(factsOf(new X509Certificate(raw).toString()));
    });
    socket.on("error", reject);
    socket.setTimeout(5_000, () => socket.destroy(new Error("it has not responded within 5 s")));
  });
}
