/** A private CA for tests, and TLS connections that trust it. Works on every runtime. */
import { X509Certificate } from "node:crypto";
import { connect, type TLSSocket } from "node:tls";
import {
  type CertificateRequest,
  issueCertificate,
  newAuthority,
  type PemPair,
} from "../../edge/security/tls/issue.ts";

export interface TestAuthority {
  readonly ca: string;
  /** By default for the loopback names. */
  issue(request?: Partial<CertificateRequest>): Promise<PemPair>;
}

export async function testAuthority(): Promise<TestAuthority> {
  const authority = await newAuthority();
  return {
    ca: authority.cert,
    issue: (request) =>
      issueCertificate(authority, { name: "test", hosts: ["localhost", "127.0.0.1"], ...request }),
  };
}

export function serialOf({ cert }: Pick<PemPair, "cert">): string {
  return new X509Certificate(cert).serialNumber;
}

/** Resolves after the handshake. */
export function connectTls(
  port: number,
  ca: string,
  protocols: readonly string[] = ["http/1.1"],
): Promise<TLSSocket> {
  return new Promise((resolve, reject) => {
    const options = { host: "127.0.0.1", servername: "localhost", port, ca, ALPNProtocols: [...protocols] };
    const socket = connect(options, () => resolve(socket));
    socket.on("error", reject);
  });
}

/** The serial number of the certificate that a new connection gets. */
export async function servedSerial(port: number, ca: string): Promise<string> {
  const socket = await connectTls(port, ca);
  const { raw } = socket.getPeerCertificate();
  socket.destroy();
  return new X509Certificate(raw).serialNumber;
}
