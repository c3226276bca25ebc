/** The real kube-apiserver on three nodes, with a client certificate, across a fail-over. */
import { expect } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { open } from "../../../../../mod.ts";
import { testAuthority } from "../../../../harness/certificates.ts";
import { freePorts } from "../../../../harness/ports.ts";
import { needs } from "../../../../harness/prerequisite.ts";
import { root, tokenFor } from "../../../security/credentials/callers.ts";
import { Daemon, Scratch, startCluster } from "./programs.ts";

const installed = join(import.meta.dir, "../../../../../.programs");
const program = Bun.which("kube-apiserver", { PATH: `${installed}:${process.env["PATH"]}` });

interface Resource {
  readonly metadata: { readonly name: string; readonly resourceVersion: string; readonly continue?: string };
  readonly items: readonly Resource[];
}

needs("kube-apiserver and openssl", program !== null && Bun.which("openssl") !== null)(
  "kube-apiserver creates, lists, watches and compacts across a fail-over",
  async () => {
    using scratch = new Scratch();
    const [tls, client, server] = [
      await testAuthority(),
      scratch.certificate("kube"),
      scratch.certificate("server"),
    ];
    const settings = { CARILLON_LISTEN_TOKEN: root, CARILLON_TLS_ETCD_CLIENT_CA: client.ca };
    await using cluster = await startCluster({ tls }, settings);
    await using carillon = await open(cluster.nodes.map(({ url }) => url), { token: root, ca: tls.ca });
    await tokenFor(carillon, "kube", ["keys etcd/*=write"]);
    const [port] = await freePorts(1);
    await using kube = new Daemon([
      program!,
      `--etcd-servers=${cluster.endpoints.map((endpoint) => `https://${endpoint}`).join()}`,
      ...[`--etcd-cafile=${scratch.file("nodes.crt", tls.ca)}`, `--etcd-certfile=${client.cert}`],
      ...[`--etcd-keyfile=${client.key}`, "--etcd-compaction-interval=2s"],
      ...["--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", `--secure-port=${port}`],
      ...[
        `--tls-cert-file=${server.cert}`,
        `--tls-private-key-file=${server.key}`,
        "--endpoint-reconciler-type=none",
      ],
      ...[`--service-account-key-file=${server.cert}`, `--service-account-signing-key-file=${server.key}`],
      ...["--service-account-issuer=https://localhost", "--service-cluster-ip-range=10.0.0.0/24"],
      `--token-auth-file=${scratch.file("tokens.csv", "secret,admin,1,system:masters\n")}`,
    ], scratch.file("kube.log"));
    const send = (path: string, method = "GET", body?: unknown): Promise<Response> =>
      fetch(`https://127.0.0.1:${port}${path}`, {
        method,
        headers: { authorization: "Bearer secret", "content-type": "application/json" },
        body: body === undefined ? null : JSON.stringify(body),
        tls: { ca: readFileSync(server.ca, "utf8") },
      });
    const maps = "/api/v1/namespaces/default/configmaps";
    // A write that meets the fail-over may have been applied, and its repetition then conflicts.
    const write = (method: string, path: string, body?: unknown): Promise<unknown> =>
      kube.until(`${method} ${path} succeeds`, async () => {
        const { ok, status } = await send(path, method, body);
        return ok || status === (method === "DELETE" ? 404 : 409);
      });
    const list = (query = ""): Promise<Resource> =>
      kube.until("a list succeeds", async () => {
        const response = await send(`${maps}?${query}`);
        return response.ok && await response.json() as Resource;
      });
    const names = ({ items }: Resource): string[] => items.map(({ metadata }) => metadata.name);
    const compacted = async (): Promise<number> =>
      (await carillon.kv.get("etcd/compacted"))?.json<number>() ?? 0;

    await kube.until("it is ready", async () => (await send("/readyz")).ok, 180_000);
    await write("POST", maps, { metadata: { name: "a" } });
    const before = (await list()).metadata.resourceVersion;
    const watch = await send(`${maps}?watch=true&resourceVersion=${before}`);
    let lines = "";
    const reading = watch.body!.pipeThrough(new TextDecoderStream())
      .pipeTo(new WritableStream({ write: (text) => void (lines += text) })).catch(() => {});
    await write("POST", maps, { metadata: { name: "b" } });

    const { groups: [main] } = await carillon.status();
    await cluster.nodes.find(({ name }) => name === main!.coordinator)!.kill();
    await write("POST", maps, { metadata: { name: "c" } });
    await write("PUT", `${maps}/b`, { metadata: { name: "b" }, data: { changed: "yes" } });
    await write("DELETE", `${maps}/a`);
    await kube.until("the watch has the deletion", () => Promise.resolve(/DELETED.*\n/.test(lines)));
    expect(
      lines.trim().split("\n").map((line) => JSON.parse(line)).map(({ type, object }) =>
        `${type} ${object.metadata.name}`
      ),
    )
      .toEqual(["ADDED b", "ADDED c", "MODIFIED b", "DELETED a"]);
    const after = await list();
    expect(names(after)).toEqual(["b", "c"]);
    const page = await list("limit=1");
    expect([names(page), page.metadata.continue !== undefined]).toEqual([["b"], true]);

    await kube.until(
      "it compacts after the fail-over",
      async () => await compacted() > Number(after.metadata.resourceVersion),
    );
    await kube.until(
      "the old version is gone",
      async () => (await send(`${maps}?resourceVersion=${before}&resourceVersionMatch=Exact`)).status === 410,
    );
    expect(cluster.nodes.map(({ output }) => output).join()).not.toContain("Cannot serve the etcd call");
    kube.process.kill("SIGKILL");
    await reading;
  },
  400_000,
);
