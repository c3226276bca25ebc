/** The option `hosts` of a mounted API. What it refuses is in tests/contract/gateways.ts. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { fetchHandler } from "../../edge/mount.ts";
import { slow } from "../harness/slow.ts";

/** In a process of its own, since a process warns once. */
function run(code: string): string[] {
  const program = `import { fetchHandler, nodeHandler } from "./server.ts";
    const api = { fetch: () => new Response("served") };
    const ask = async (handle) => console.log(await (await handle(new Request("http://any.example/livez"))).text());
    ${code}`;
  const { stdout, stderr } = Bun.spawnSync([process.execPath, "-e", program], {
    cwd: join(import.meta.dir, "../.."),
  });
  return [stdout.toString(), stderr.toString()];
}

slow.test("without it every name is served, with one warning", () => {
  const [out, warnings] = run(
    "nodeHandler(api); fetchHandler(api); await ask(fetchHandler(api, { path: '/' }));",
  );
  expect(out).toBe("served\n");
  expect(warnings!.match(/DNS rebinding; pass \{ hosts/g)).toHaveLength(1);
});

slow.test("with a star every name is served, without a warning", () => {
  expect(run("nodeHandler(api, { hosts: [] }); await ask(fetchHandler(api, { hosts: ['*'] }));")).toEqual([
    "served\n",
    "",
  ]);
});

test("hosts that could never match are refused immediately", () => {
  for (const hosts of ["app.example", ["https://app.example"], ["*.example"], [undefined], [""]]) {
    expect(() => fetchHandler({ fetch: () => new Response() }, { hosts } as object)).toThrow(
      "it is a list of names",
    );
  }
});
