/** Certificate files as people and tools write them, and their reloading. */
import { afterAll, expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runtime } from "#runtime";
import {
  authorityFindings,
  caExpiriesIn,
  certificateFindings,
} from "../../../../edge/cli/doctor/certificates.ts";
import { certificateExpiryIn } from "../../../../edge/cli/doctor/samples.ts";
import { connect } from "../../../../edge/client.ts";
import { loadConfig } from "../../../../edge/config.ts";
import { type CertificateEvent, ServedCertificate } from "../../../../edge/node/ports/served_certificate.ts";
import { open } from "../../../../edge/open.ts";
import { detectingTlsPorts, tlsFailureOf } from "../../../../edge/requests/tls_failure.ts";
import { factsOf } from "../../../../edge/runtime/x509.ts";
import {
  issueCertificate,
  newAuthority,
  normalHost,
  type PemPair,
} from "../../../../edge/security/tls/issue.ts";
import { loadCertificate } from "../../../../edge/security/tls/load.ts";
import { certificatesIn, privateKeyIn } from "../../../../edge/security/tls/pem.ts";
import { serialOf, testAuthority } from "../../../harness/certificates.ts";
import { slow } from "../../../harness/slow.ts";

const dayMs = 86_400_000;
const folder = mkdtempSync(join(tmpdir(), "carillon-tls-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));
const { ca, issue } = await testAuthority();
const [one, other] = [await issue(), await issue()];

let written = 0;
function file(content: string | Uint8Array): string {
  const path = join(folder, `file-${written++}`);
  writeFileSync(path, content);
  return path;
}

test.each<[string, (pem: string) => string | Uint8Array]>([
  ["CRLF and a byte-order mark", (pem) => `\ufeff${pem.replaceAll("\n", "\r\n")}`],
  ["UTF-16", (pem) => Buffer.from(`\ufeff${pem}`, "utf16le")],
  [
    "indentation and other text",
    (pem) => `Bag Attributes\nsubject=CN = test\n${pem.replace(/^/gm, "  ")}end`,
  ],
  ["escaped line breaks", (pem) => pem.replaceAll("\n", "\\n")],
  ["both in one file", () => one.key + one.cert + ca],
])("files with %s are read", async (_, save) => {
  const { pair } = await loadCertificate({ cert: file(save(one.cert + ca)), key: file(save(one.key)) });
  expect(pair).toEqual({ cert: one.cert + ca, key: one.key });
});

test.each<[string, string | Uint8Array, string | Uint8Array, string]>([
  ["swapped files", one.key, one.cert, "are the certificate and the key swapped?"],
  ["another key", one.cert, other.key, "it is not the key of the certificate"],
  ["a reversed chain", ca + one.cert, one.key, "must come first"],
  ["a DER certificate", certificatesIn(one.cert, "")[0]!.bytes, one.key, "openssl x509 -inform DER"],
  ["a DER key", one.cert, privateKeyIn(one.key, "").bytes, "openssl pkey -inform DER"],
  ["an encrypted key", one.cert, one.key.replaceAll("PRIVATE", "ENCRYPTED PRIVATE"), "the key is encrypted"],
  ["half a chain", one.cert + ca.slice(0, 200), one.key, "cut off"],
  ["a missing line", one.cert.replace(/\n.*\n/, "\n"), one.key, "certificate 1 is damaged"],
  ["a damaged key", one.cert, one.key.replace(/\n.*\n/, "\n"), "the key is damaged"],
  ["an empty file", "", one.key, "it is empty"],
  ["base64", btoa(one.cert), one.key, "base64 -d"],
  ["other text", "hello", one.key, "it is not PEM"],
  ["a huge file", "x".repeat(2 ** 20 + 1), one.key, "larger than 1 MiB"],
])("the error for %s names the cause", async (_, cert, key, message) => {
  await expect(loadCertificate({ cert: file(cert), key: file(key) })).rejects.toMatchObject({
    code: "config",
    message: expect.stringContaining(message),
  });
});

test("a key given as text is never printed", async () => {
  const secret = one.key.split("\n")[2]!;
  for (const key of [one.key, one.key.slice(30), btoa(one.key), one.key.split("\n").slice(1, -2).join("")]) {
    const { message } = await loadCertificate({ cert: other.cert, key }).then(
      () => new Error("loaded"),
      (error) => error,
    );
    const environment = { CARILLON_TLS_KEY: key };
    const { origins } = loadConfig({ environment, flags: new Map(), hostName: "box", readSecret: () => "" });
    expect(message).toStartWith("Cannot use tls.key: ");
    expect(message).not.toContain(secret);
    expect(origins.find(({ key }) => key === "tls.key")?.value).toBe("***");
  }
});

test("incomplete options never result in a port without TLS", async () => {
  for (const tls of [true, {}, { cert: one.cert }, { key: one.key }, { ca, certFile: "a", keyFile: "b" }]) {
    const opening = open({ http: { host: "127.0.0.1", port: 0 }, tls: tls as PemPair });
    await expect(opening).rejects.toMatchObject({ code: "config", message: expect.stringContaining("tls") });
  }
});

test("a client that cannot use a CA refuses it", async () => {
  const send = (): never => expect.unreachable();
  expect(() => connect("https://localhost:1", { ca })).toThrow("Cannot use the option ca");
  await expect(open("https://localhost:1", { ca, send })).rejects.toThrow("Cannot use the option ca");
});

slow.test("a node without a token accepts the names of its certificate as Host, and no others", async () => {
  const tls = await issue({ hosts: ["localhost", "n1.example", "*.pods.example"] });
  await using node = await open({ http: { host: "127.0.0.1", port: 0 }, tls });
  const statusFor = async (host: string): Promise<number> =>
    (await fetch(`${node.url}/v1/cluster`, { headers: { host }, tls: { ca, serverName: "localhost" } }))
      .status;
  expect(await Promise.all(["n1.example", "a.pods.example", "n2.example"].map(statusFor))).toEqual([
    200,
    200,
    403,
  ]);
});

test("hosts are normalized, and invalid ones refused", () => {
  const hosts = ["N1.Example.", "*.bücher.example", "[0:0::1]", "::ffff:10.0.0.1", "10.0.0.1"];
  expect(hosts.map(normalHost)).toEqual([
    "n1.example",
    "*.xn--bcher-kva.example",
    "::1",
    "::ffff:a00:1",
    "10.0.0.1",
  ]);
  for (
    const host of [
      "",
      "n1:4100",
      "https://n1",
      "a b",
      "a..b",
      "10.1",
      "300.0.0.1",
      "*",
      "x".repeat(64),
      "1::2::3",
    ]
  ) {
    expect(() => normalHost(host)).toThrow("Cannot use the host");
  }
});

test("dates after 2049 are encoded, and a CA with another key is refused", async () => {
  const nowMs = Date.UTC(2049, 11, 31);
  expect(factsOf((await issue({ nowMs, validMs: 2 * dayMs })).cert).expiresAtMs).toBe(Date.UTC(2050, 0, 2));
  const mixed = { cert: ca, key: (await newAuthority()).key };
  await expect(issueCertificate(mixed, { name: "n", hosts: ["n"] })).rejects.toThrow("does not belong");
});

/** Polls without a clock. `settle` returns the events of several polls. */
async function polled(
  sources: PemPair,
): Promise<{ settle(): Promise<string[]>; poll(): Promise<void>; served: string[] }> {
  const certificate = (await ServedCertificate.load(sources))!;
  const served: string[] = [];
  const events: CertificateEvent[] = [];
  const server = { changeCertificate: (pair: PemPair) => Promise.resolve(void served.push(serialOf(pair))) };
  const poll = (): Promise<void> => certificate.poll(server, (event) => events.push(event));
  const settle = async (): Promise<string[]> => {
    for (let count = 0; count < 4; count++) await poll();
    return events.splice(0).map((event) => "reason" in event ? event.reason : event.kind);
  };
  expect(await settle()).toEqual([]);
  return { settle, poll, served };
}

test("files replaced one after the other are served together, and a bad state is reported once", async () => {
  const files = { cert: file(one.cert), key: file(one.key) };
  const { settle, poll, served } = await polled(files);
  writeFileSync(files.cert, other.cert);
  await poll();
  writeFileSync(files.key, other.key);
  expect(await settle()).toEqual(["certificate-changed"]);
  writeFileSync(files.cert, one.cert + ca);
  expect(await settle()).toEqual([expect.stringContaining("it is not the key")]);
  rmSync(files.key);
  expect(await settle()).toEqual([expect.stringContaining("no such file")]);
  const expired = await issue({ nowMs: Date.now() - 2 * dayMs, validMs: dayMs });
  writeFileSync(files.cert, expired.cert);
  writeFileSync(files.key, expired.key);
  expect(await settle()).toEqual([expect.stringContaining("it expired at")]);
  expect(served).toEqual([serialOf(other)]);
});

test("symbolic links are followed: Kubernetes swaps a directory, certbot each link", async () => {
  const at = (name: string): string => join(folder, name);
  const link = (target: string, name: string): void => {
    symlinkSync(target, at("new-link"));
    renameSync(at("new-link"), at(name));
  };
  for (const [name, { cert, key }] of Object.entries({ v1: one, v2: other })) {
    mkdirSync(at(name));
    writeFileSync(at(`${name}/tls.crt`), cert);
    writeFileSync(at(`${name}/tls.key`), key);
  }
  link("v1", "..data");
  for (const name of ["tls.crt", "tls.key"]) link(`..data/${name}`, name);
  const { settle, served } = await polled({ cert: at("tls.crt"), key: at("tls.key") });
  link("v2", "..data");
  expect(await settle()).toEqual(["certificate-changed"]);
  for (const name of ["tls.crt", "tls.key"]) link(`v1/${name}`, name);
  expect(await settle()).toEqual(["certificate-changed"]);
  expect(served).toEqual([serialOf(other), serialOf(one)]);
});

test("a broken request is blamed on TLS only if the port cannot have applied it", async () => {
  const port = { plain: true, tls: false, breaks: false };
  const probe = (url: string): Promise<void> =>
    port[url.startsWith("https:") ? "tls" : "plain"] ? Promise.resolve() : Promise.reject(new Error("reset"));
  const send = detectingTlsPorts(
    runtime.clock,
    (url) => port.breaks ? Promise.reject(new Error("reset")) : probe(url),
    probe,
    () => false,
  );
  const outgoing = { method: "PUT", headers: {}, signal: new AbortController().signal };
  const result = (state: Partial<typeof port>): Promise<unknown> => {
    Object.assign(port, state);
    return send("http://n1:4100/v1/kv/k", outgoing).then(() => "answered", tlsFailureOf);
  };
  expect(await result({ breaks: true })).toBeNull();
  expect(await result({ tls: true })).toBeNull();
  expect(await result({ tls: false, breaks: false })).toBe("answered");
  // The node may have applied this request before it restarted with TLS.
  expect(await result({ tls: true, plain: false })).toBeNull();
  expect(await result({})).toBe("tls-only");
});

test("doctor reports the earliest expiry, warns two weeks before it, and fails after it", () => {
  const findings = (...days: (number | null)[]): string[] =>
    certificateFindings(
      days.map((left, index) => ({
        name: `n${index}`,
        certificateExpiresAtMs: left === null ? null : left * dayMs,
      })),
      0,
    ).map(({ level, text }) => `${level}: ${text}`);
  expect(findings(null)).toEqual([]);
  expect(findings(30, 14)).toEqual([
    "fine: the certificate of n1 expires at 1970-01-15T00:00:00Z, in 14 days, as the first of 2",
  ]);
  expect(findings(30, 13, -1)).toEqual([
    "wrong: the certificate of n2 expired at 1969-12-31T00:00:00Z",
    "warning: the certificate of n1 expires at 1970-01-14T00:00:00Z, in 13 days",
  ]);
});

/** A CA that is valid between these days from now. */
async function caOfDays(from: number, to: number): Promise<string> {
  return (await newAuthority({ nowMs: Date.now() + from * dayMs, validMs: (to - from) * dayMs })).cert;
}

test("a reload refuses a chain or client CAs with invalid dates, and neither blocks the other", async () => {
  const files = { cert: file(one.cert), key: file(one.key), etcdClientCa: file(ca) };
  const { settle } = await polled(files);
  writeFileSync(files.cert, one.cert + await caOfDays(-2, -1));
  expect(await settle()).toEqual([expect.stringMatching(/certificate 2 of its chain .* expired at/)]);
  writeFileSync(files.cert, one.cert + ca + await caOfDays(1, 2));
  writeFileSync(files.etcdClientCa, ca + await caOfDays(-2, -1));
  expect(await settle()).toEqual([
    "certificate-changed",
    expect.stringMatching(/certificate 3 .* is not valid before/),
  ]);
  writeFileSync(files.cert, one.cert + ca);
  writeFileSync(files.etcdClientCa, await caOfDays(1, 2));
  expect(await settle()).toEqual(["certificate-changed", expect.stringContaining("it has no valid CA")]);
});

test("the start, the metrics and doctor report the dates of issuers and CAs", async () => {
  const [expired, brief] = [await caOfDays(-2, -1), await newAuthority({ validMs: 2.5 * dayMs })];
  const { cert, key } = await issueCertificate(brief, { name: "n", hosts: ["localhost"] });
  const notices: string[] = [];
  await using node = await open({
    etcd: { host: "127.0.0.1", port: 0 },
    tls: { cert: cert + expired, key, ca: ca + brief.cert, etcdClientCa: expired },
    onNotice: (text) => notices.push(text),
  });
  expect(notices.join()).toMatch(/tls.cert: certificate 2 .*tls.etcdClientCa: it has no valid CA/);
  const metrics = await node.admin.metrics();
  expect(certificateExpiryIn(metrics)).toBe(factsOf(expired).expiresAtMs);
  const findings = authorityFindings(
    [{ name: "n", caExpiries: caExpiriesIn(metrics) }],
    expired + brief.cert,
    Date.now(),
  );
  expect(findings.map(({ level, text }) => `${level}: ${text.replace(/ at .*Z/, "")}`)).toEqual([
    "warning: a CA in tls.ca of n expires, in 2 days",
    "wrong: a CA in tls.etcdClientCa of n expired",
    "warning: the CA that this command trusts expires, in 2 days",
  ]);
});
