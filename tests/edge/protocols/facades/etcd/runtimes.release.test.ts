/** The etcd port on each runtime, with TLS and client certificates; and the import of a real etcd that needs them. */
import { expect } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { frame } from "../../../../../edge/protocols/facades/etcd/grpc.ts";
import * as m from "../../../../../edge/protocols/facades/etcd/messages.ts";
import { open } from "../../../../../mod.ts";
import { serialOf, servedSerial } from "../../../../harness/certificates.ts";
import { needs } from "../../../../harness/prerequisite.ts";
import { Running, runProgram } from "../../../../harness/program.ts";
import { denoCommand, nodeCommand, sourceCommand } from "../../../../harness/real_cluster.ts";
import { elapse, until } from "../../../../harness/until.ts";
import { root, tokenFor } from "../../../security/credentials/callers.ts";
import { anyPort, bytes, Client, eventsOf, openWithEtcd, span } from "./kit.ts";
import { etcdctl, Scratch, startEtcd } from "./programs.ts";

const withPrograms = needs(
  "etcd, etcdctl and openssl",
  ["etcd", "etcdctl", "openssl"].every((name) => Bun.which(name)),
);
const read = (path: string): string => readFileSync(path, "utf8");
const runtimes = { Bun: () => sourceCommand, Deno: () => denoCommand, Node: nodeCommand };

for (const [runtime, commandOf] of Object.entries(runtimes)) {
  withPrograms(`on ${runtime}, both protocols work, and clients may vanish at any moment`, async () => {
    await using node = await Running.start(["dev", "--port", "0", "--etcd-port", "0"], {
      command: commandOf(),
    });
    const url = String(node.first["etcd"]);
    const { host, port } = new URL(url);
    using etcd = new Client(url);
    const watch = etcd.watch().send({ create_request: span("a") });
    await watch.next();
    expect(await etcdctl("--endpoints", host, "put", "a", "1")).toEqual({ code: 0, output: "OK" });
    expect(eventsOf(await watch.next())).toEqual(["+a=1"]);
    const range = await fetch(`${url}/v3/kv/range`, { method: "POST", body: '{"key": "YQ=="}' });
    expect(await range.json()).toMatchObject({ count: "1" });
    await etcd.put("large", "x".repeat(1_000_000));
    expect((await etcd.get("large"))!.value.length).toBe(1_000_000);
    await expect(etcd.put("", "")).rejects.toThrow("key is not provided");

    // Refused, and never ended by its client.
    const { raw: halfOpen } = etcd.open("KV/Unknown", [m.Empty, m.Empty]);

    const admitted = async (): Promise<string> =>
      (await (await fetch(`${node.url}/metrics`)).text()).match(
        /^carillon_admission_(streams|requests|watches) .*/gm,
      )!.join();
    const before = await admitted();
    expect(before).toMatch(/requests 0,.*streams [12],.*watches 1$/);
    for (let round = 0; round < 60; round++) {
      const socket = connect(Number(port), "127.0.0.1").on("error", () => {});
      using client = new Client(url, {}, { createConnection: () => socket });
      client.watch().send({ create_request: { ...span("l"), start_revision: 1 } });
      client.open("KV/Range", [m.Empty, m.Empty]).raw.end(frame(m.RangeRequest, { key: bytes("large") }));
      client.open("KV/Put", [m.Empty, m.Empty]).raw.write(Uint8Array.of(0, 0, 0, 1, 0, 1));
      const stream = fetch(`${url}/v3/watch`, {
        method: "POST",
        body: '{"create_request": {"key": "YQ=="}}',
        signal: AbortSignal.timeout(1 + round % 20),
      }).then((response) => response.text()).catch(() => {});
      await elapse(round % 20, "a different moment in each round");
      socket.destroy();
      await stream;
    }
    await until("their requests and streams are released", async () => await admitted() === before);
    await until("the refused stream is closed", () => halfOpen.closed, 30_000);
    expect(await node.stop()).toBe(0);
    expect(await watch.status).toBe("14 etcdserver: server stopped");
  }, 180_000);

  withPrograms(`on ${runtime}, a client certificate names a credential`, async () => {
    using scratch = new Scratch();
    const { cert, key, ca } = scratch.certificate("server");
    await using node = await Running.start([
      ...["start", "--durability.ack=memory", "--listen.http=127.0.0.1:0", "--listen.etcd=127.0.0.1:0"],
      ...[`--listen.token=${root}`, `--tls.cert=${cert}`, `--tls.key=${key}`, `--tls.etcdClientCa=${ca}`],
    ], { command: commandOf(), cwd: scratch.path });
    const url = String(node.first["etcd"]);
    await using admin = await open(String(node.first["http"]), { token: root, ca: read(ca) });
    await tokenFor(admin, "app", ["keys etcd/keys/app/*=write"]);
    const pairOf = (name: string, authority?: string): { ca: string; cert: string; key: string } => {
      const files = scratch.certificate(name, authority);
      return { ca: read(ca), cert: read(files.cert), key: read(files.key) };
    };
    const tls = pairOf("app");
    const flags = [
      "--endpoints",
      url,
      "--cacert",
      ca,
      "--cert",
      scratch.file("app.crt"),
      "--key",
      scratch.file("app.key"),
    ];
    expect((await etcdctl(...flags, "put", "app/a", "1")).output).toBe("OK");
    expect((await etcdctl(...flags, "put", "other", "1")).output).toContain("permission denied");
    expect((await etcdctl(...flags, "--user", `root:${root}`, "put", "other", "1")).output).toBe("OK");
    const post = (body: string): Promise<Response> =>
      fetch(`${url}/v3/kv/range`, { method: "POST", body, tls });
    expect([(await post('{"key": "YXBwL2E="}')).status, (await post('{"key": "YQ=="}')).status]).toEqual([
      200,
      403,
    ]);

    using superuser = new Client(url, {}, pairOf("root")), unknown = new Client(url, {}, pairOf("nobody"));
    expect(await superuser.list("other")).toEqual(["other=1"]);
    for (let call = 0; call < 3; call++) {
      await expect(unknown.get("app/a")).rejects.toThrow("invalid auth token");
    }
    await until("the name is logged", () => node.stderr.includes("nobody"));
    expect(node.stderr.match(/certificate was refused/g)).toHaveLength(1);
    for (const refused of [pairOf("root", "another-ca"), { ca: read(ca) }]) {
      using client = new Client(url, { token: root }, refused);
      await expect(client.get("app/a")).rejects.toThrow("no status");
    }
    using app = new Client(url, {}, tls);
    const watch = app.watch().send({ create_request: span("app/") });
    await watch.next();
    await admin.admin.revokeCredential("app");
    expect(await watch.status).toContain("invalid auth token");

    // The CA of the clients is replaced. `post` tries to resume its TLS session.
    const [before, after] = [pairOf("root"), pairOf("root", "another-ca")];
    const opened = superuser.watch().send({ create_request: span("app/") });
    await opened.next();
    writeFileSync(ca, read(scratch.file("another-ca.crt")));
    expect(await opened.status).toBe("no status");
    await expect(post('{"key": "YQ=="}')).rejects.toThrow();
    using withdrawn = new Client(url, {}, before), successor = new Client(url, {}, after);
    await expect(withdrawn.get("other")).rejects.toThrow("no status");
    expect(await successor.list("other")).toEqual(["other=1"]);
  }, 180_000);
}

withPrograms("the etcd port follows a renewed certificate", async () => {
  using scratch = new Scratch();
  const { cert, key, ca } = scratch.certificate("server");
  await using node = await openWithEtcd({ tls: { cert, key } });
  scratch.certificate("server");
  const port = Number(new URL(node.etcdUrl!).port);
  await until(
    "it is served",
    async () => await servedSerial(port, read(ca)) === serialOf({ cert: read(cert) }),
  );
});

withPrograms("one command imports a real etcd that needs a certificate and a password", async () => {
  using scratch = new Scratch();
  const [server, client] = [scratch.certificate("server"), scratch.certificate("client")];
  await using etcd = await startEtcd(scratch, "https", [
    ...[`--cert-file=${server.cert}`, `--key-file=${server.key}`],
    ...["--client-cert-auth", `--trusted-ca-file=${server.ca}`, "--bcrypt-cost=4"],
  ]);
  using original = new Client(etcd.url, {}, {
    ca: read(client.ca),
    cert: read(client.cert),
    key: read(client.key),
  });
  const lease = await original.grant(600);
  await original.fill("k/", 1_500);
  await original.put("k/7", "x".repeat(1_400_000), { lease });
  const expected = await original.get("k/7");
  const tls = ["--endpoints", etcd.url, "--cacert", client.ca, "--cert", client.cert, "--key", client.key];
  for (const words of ["user add root:secret", "user grant-role root root", "auth enable"]) {
    expect((await etcdctl(...tls, ...words.split(" "))).code).toBe(0);
  }

  await using small = await openWithEtcd({ http: anyPort });
  await using node = await openWithEtcd({ http: anyPort, store: { valueKb: 1_536 } });
  const certificates = ["--etcd-ca", client.ca, "--etcd-cert", client.cert, "--etcd-key", client.key];
  const run = (url: string | null, flags: readonly string[], command = sourceCommand) =>
    runProgram(["etcd", "import", new URL(etcd.url).host, "--url", url!, ...flags], { command });
  const all = [...certificates, "--etcd-user", "root:secret"];
  expect((await run(node.url, ["--etcd-ca", client.ca])).stderr).toContain("--etcd-cert");
  expect((await run(node.url, certificates)).stderr).toContain("pass --etcd-user");
  expect((await run(small.url, all)).stderr).toContain("store.valueKb");
  for (const commandOf of Object.values(runtimes)) {
    const { code, stderr } = await run(node.url, [...all, "--replace"], commandOf());
    expect({ code, stderr }).toEqual({
      code: 0,
      stderr: expect.stringMatching(/^copied and verified 1.?500 keys.* 1 lease\n$/),
    });
  }
  using copy = new Client(node.etcdUrl);
  expect(await copy.get("k/7")).toEqual({ ...expected!, mod_revision: expect.any(Number) });
  await copy.call("Lease/LeaseRevoke", { ID: lease });
  expect(await copy.range({ ...span("k/"), count_only: true })).toMatchObject({ count: 1_499 });
}, 180_000);
