/** The CAs that the operating system trusts. The runtimes have lists of their own, without those that an operator has added. */
import { readdir, readFile } from "node:fs/promises";
import { delimiter, join } from "node:path";
import process from "node:process";
import tls from "node:tls";

/** Of Debian, Red Hat, SUSE, and Alpine and the BSDs. */
const bundles = [
  "/etc/ssl/certs/ca-certificates.crt",
  "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
  "/etc/ssl/ca-bundle.pem",
  "/etc/ssl/cert.pem",
];

/** As PEM; empty if there are none. As in OpenSSL, SSL_CERT_FILE and SSL_CERT_DIR name other places. */
export async function systemAuthorities(): Promise<string> {
  const { SSL_CERT_FILE: file, SSL_CERT_DIR: directories } = process.env;
  const paths = file ? [file] : [...bundles];
  for (const directory of directories?.split(delimiter) ?? []) {
    paths.push(...(await readdir(directory).catch(() => [])).map((name) => join(directory, name)));
  }
  // macOS and Windows have a store instead of files, which only recent runtimes can read.
  const { getCACertificates } = tls as { getCACertificates?: (type: "system") => string[] };
  const texts = process.platform === "linux" ? [] : [...getCACertificates?.("system") ?? []];
  for (const path of paths) texts.push(await readFile(path, "utf8").catch(() => ""));
  const found = texts.join("\n").match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g);
  return [...new Set(found)].join("\n");
}
