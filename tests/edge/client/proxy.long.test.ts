/** With an HTTP proxy in the environment, requests between nodes and to localhost still go directly. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { open } from "../../../mod.ts";
import { denoCommand, nodeCommand, RealCluster, sourceCommand } from "../../harness/real_cluster.ts";
import { runProgram } from "../../harness/program.ts";

/** What the proxy was asked for. */
const seen: string[] = [];
let proxy: Bun.Server<undefined>;
let environment: Record<string, string>;
beforeAll(() => {
  proxy = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch(request) {
      seen.push(`${request.method} ${request.url}`);
      return new Response("The proxy cannot do that\n", { status: 502 });
    },
  });
  const url = `http://127.0.0.1:${proxy.port}`;
  environment = {
    ...{ http_proxy: url, HTTP_PROXY: url, all_proxy: url, ALL_PROXY: url, no_proxy: "", NO_PROXY: "" },
    // Node honours the variables only with this flag, and Deno checks for updates.
    ...{ NODE_USE_ENV_PROXY: "1", DENO_NO_UPDATE_CHECK: "1" },
  };
});
afterAll(() => proxy.stop(true));

test(
  "nodes on Bun, Deno and Node pass requests on to each other, and make links, past the proxy",
  async () => {
    const commands = [sourceCommand, denoCommand, nodeCommand()].map((command) => [
      "env",
      ...Object.entries(environment).map(([name, value]) => `${name}=${value}`),
      ...command,
    ]);
    const ranges = [["", "n2"], ["n2", "n3"], ["n3", ""]];
    const groups = ranges.map(([from, to], index) => {
      const own = `["n${index + 1}"]`;
      return `[groups.g${index + 1}]\nacceptors = ${own}\nlearners = ${own}\nkeys = { from = "${from}"${
        to === "" ? "" : `, to = "${to}"`
      } }`;
    });
    groups.push(`[groups.all]\nspans = ["g1", "g2", "g3"]`);
    await using cluster = await RealCluster.start({ durability: "memory", link: "h2", commands, groups });
    for (const node of cluster.nodes) {
      await using client = await open(node.url);
      for (const { name } of cluster.nodes) {
        const key = `${name}/from-${node.name}`;
        expect((await client.kv.put(key, "secret")).ok).toBeTrue();
        expect((await client.kv.get(key))!.text()).toBe("secret");
      }
    }
    expect(seen).toEqual([]);
  },
  60_000,
);

test("a command asks this machine directly, and other machines over the proxy", async () => {
  await using node = await open({ durability: "memory", http: { host: "127.0.0.1", port: 0 } });
  await node.kv.put("k", "v");
  for (const host of ["127.0.0.1", "localhost"]) {
    const { code, stdout } = await runProgram([
      "kv",
      "get",
      "k",
      "--url",
      `${host}:${new URL(node.url!).port}`,
    ], { env: environment });
    expect([code, stdout]).toEqual([0, "v"]);
  }
  expect(seen).toEqual([]);
  const far = await runProgram(["kv", "get", "k", "--url", "http://carillon.invalid:4100"], {
    env: environment,
  });
  // A read is repeated after a 502.
  expect(seen).toEqual(Array(3).fill("GET http://carillon.invalid:4100/v1/kv/k"));
  expect(far.stderr).toContain(
    "(sent through the proxy in http_proxy; to connect directly, set no_proxy=carillon.invalid)",
  );
});

test("the demonstration finds its own nodes", async () => {
  const { code, stderr } = await runProgram(["demo", "--regions", "fra", "--exit-after-ready", "--json"], {
    env: environment,
  });
  expect([code, stderr]).toEqual([0, ""]);
}, 60_000);
