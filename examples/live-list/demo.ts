/** Starts three nodes, and serves the page and its tokens. The page talks to the nodes directly. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { newNodeKey, type NodeOptions, open } from "@carillon/carillon";

/** The page's port, and then the HTTP port and the link port of each node. */
const { PORTS = "3100,3101,3102,3103,3104,3105,3106", TOKEN_MS = "30000" } = process.env;
const [pagePort, ...ports] = PORTS.split(",").map(Number);
const host = "127.0.0.1";
const restartMs = 5_000;

const directory = mkdtempSync(join(tmpdir(), "carillon-live-list-"));
const rootToken = crypto.randomUUID();
const members = ["n1", "n2", "n3"].map((name, at) => ({
  name,
  port: ports[2 * at]!,
  link: `${host}:${ports[2 * at + 1]}`,
  ...newNodeKey(),
}));
const urls = members.map(({ port }) => `http://${host}:${port}`);
const running = new Set<Bun.Subprocess>();

async function keepRunning({ name, port, privateKey }: typeof members[number]): Promise<never> {
  const options: NodeOptions = {
    self: name,
    privateKey,
    topology: { nodes: members.map(({ name, link }) => ({ name, link })) },
    keys: Object.fromEntries(members.map(({ name, publicKey }) => [name, publicKey])),
    data: join(directory, name),
    http: { host, port },
    origins: [`http://localhost:${pagePort}`, `http://${host}:${pagePort}`],
    token: rootToken,
  };
  for (;; await Bun.sleep(restartMs)) {
    const node = Bun.spawn([process.execPath, join(import.meta.dirname, "node.ts")], {
      env: { ...process.env, NODE_OPTIONS_JSON: JSON.stringify(options) },
      stdin: "pipe",
    });
    running.add(node);
    console.log(`${name} runs; stop it with: kill -9 ${node.pid}`);
    await node.exited;
    running.delete(node);
  }
}

for (const signal of ["SIGINT", "SIGTERM"]) {
  process.on(signal, async () => {
    for (const node of running) node.kill("SIGKILL");
    await Promise.all([...running].map(({ exited }) => exited));
    rmSync(directory, { recursive: true, force: true });
    process.exit();
  });
}
members.forEach(keepRunning);

const { admin, kv } = await open(urls, { token: rootToken });
const { outputs: [script] } = await Bun.build({ entrypoints: [join(import.meta.dirname, "page.ts")] });

/** A real application checks who asks, or passes on its identity provider's JWT. */
async function newToken(): Promise<Response> {
  const expiresAtMs = Date.now() + Number(TOKEN_MS);
  const grants = [{ kind: "keys", prefix: "list/", rights: ["read", "write"] }] as const;
  const { token } = await admin.createToken(crypto.randomUUID(), { grants, expiresAtMs });
  return Response.json({ token, expiresAtMs });
}

while (await kv.count().then(() => false, () => true)) await Bun.sleep(200);
Bun.serve({
  hostname: host,
  port: pagePort!,
  routes: {
    "/": () => new Response(Bun.file(join(import.meta.dirname, "index.html"))),
    "/page.js": () => new Response(script),
    "/nodes": () => Response.json(urls),
    "/token": newToken,
  },
});
console.log(`open http://localhost:${pagePort} in two windows`);
