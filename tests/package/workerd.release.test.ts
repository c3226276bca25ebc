/**
 * The client in workerd, the runtime of Cloudflare's workers, whose `fetch` has rules of its own.
 * It installs workerd from the npm registry.
 */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { freePorts } from "../harness/ports.ts";
import { open } from "../../mod.ts";
import { until } from "../harness/until.ts";
import { Folder, root } from "./kit.ts";

const worker = `
import { open } from ${JSON.stringify(join(root, "client.ts"))};
import { mirror } from ${JSON.stringify(join(root, "mirror.ts"))};

let shared, copy;
const flags = new Map();

// workerd only closes the connection of a handler that throws.
export default { fetch: (request) => handler.fetch(request).catch((error) => new Response(String(error))) };

const handler = {
  async fetch(request) {
    if (request.method === "DELETE") {
      await copy.close();
      copy = undefined;
    }
    if (request.method === "PUT" || request.method === "DELETE") {
      await (copy ??= mirror(await shared, { key: "flag" }, flags)).ready;
      return new Response(flags.get("flag").text() + " " + copy.status.state);
    }
    if (request.method === "POST") {
      const { kv } = await (shared ??= open(new URL(request.url).searchParams.get("node")));
      const entries = await kv.getMany(Array.from({ length: 300 }, (_, n) => "k" + n));
      await (await kv.lock("lock")).release();
      return Response.json(entries.length);
    }
    const carillon = await open(new URL(request.url).searchParams.get("node"));
    const put = await carillon.kv.put("user/ada", { cbor: { name: "Ada" } }, { ifVersion: null });
    const late = await carillon.kv.put("user/ada", "too late", { ifVersion: null });
    const { name } = (await carillon.kv.get("user/ada")).cbor();
    const audit = carillon.log("audit");
    await audit.create();
    await audit.append("from a worker");
    const texts = [];
    for await (const record of audit.tail({ from: 0 })) {
      texts.push(record.text());
      break;
    }
    const gone = await carillon.kv.delete("user/ada");
    await carillon.close();
    return Response.json([put.ok, late.ok, name, texts, gone.existed]);
  },
};
`;

/** It may reach this machine, and nothing else. */
const config = `
using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [(name = "main", worker = .main), (name = "internet", network = (allow = ["local"]))],
  sockets = [(name = "http", http = (), service = "main")]
);
const main :Workerd.Worker = (
  modules = [(name = "worker", esModule = embed "worker.js")],
  compatibilityDate = "2026-01-01"
);
`;

test("a worker writes, compares, reads and follows a log, and requests share a client", async () => {
  using folder = new Folder({ "worker.ts": worker, "config.capnp": config, "package.json": "{}" });
  await folder.must("npm", "install", "--no-audit", "--no-fund", "workerd@1.20261117.1");
  const { outputs: [built] } = await Bun.build({ entrypoints: [join(folder.path, "worker.ts")] });
  folder.write("worker.js", await built!.text());
  const [port] = await freePorts(1);
  await using carillon = await open({ http: { host: "127.0.0.1", port: 0 } });
  const program = join(folder.path, "node_modules/workerd/bin/workerd");
  const running = Bun.spawn([program, "serve", "config.capnp", `--socket-addr=http=127.0.0.1:${port}`], {
    cwd: folder.path,
    stdout: "inherit",
    stderr: "inherit",
  });
  try {
    const url = `http://127.0.0.1:${port}/?node=${encodeURIComponent(carillon.url!)}`;
    const answer = await until("workerd responds", () => fetch(url).catch(() => undefined));
    expect([answer.status, await answer.json()]).toEqual([200, [
      true,
      false,
      "Ada",
      ["from a worker"],
      true,
    ]]);
    const withSharedClient = async (): Promise<string> => await (await fetch(url, { method: "POST" })).text();
    // Together they stay below the calls that a node admits.
    expect(await Promise.all(Array.from({ length: 5 }, withSharedClient))).toEqual(Array(5).fill("300"));

    const mirrored = async (method: string): Promise<string> => await (await fetch(url, { method })).text();
    await carillon.kv.put("flag", "on");
    expect(await mirrored("PUT")).toBe("on live");
    await until("the frozen mirror says so", async () => await mirrored("PUT") === "on stalled");
    await carillon.kv.put("flag", "off");
    // Another request replaces the frozen mirror, and then one that is not yet known to be frozen.
    expect([await mirrored("DELETE"), await mirrored("DELETE")]).toEqual(["off live", "off live"]);
  } finally {
    // After SIGTERM, it waits for its connections.
    running.kill("SIGKILL");
    await running.exited;
  }
}, 120_000);
