/** A node that cannot listen leaves nothing behind. */
import { expect } from "bun:test";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { slow } from "../../../harness/slow.ts";

const root = join(import.meta.dir, "../../../..");

slow.test("a program whose node finds its port taken reports that, and exits", async () => {
  const data = await mkdtemp(join(tmpdir(), "carillon-port-"));
  using taken = Bun.serve({ port: 0, hostname: "127.0.0.1", fetch: () => new Response() });
  const options = { data, http: { host: "127.0.0.1", port: taken.port } };
  const program = `
    import { open } from ${JSON.stringify(join(root, "mod.ts"))};
    const onEvent = ({ kind }) => console.log(kind);
    await open({ ...${JSON.stringify(options)}, onEvent }).catch(({ message }) => console.log(message));
  `;
  const child = Bun.spawn([process.execPath, "-e", program], {
    cwd: root,
    stdout: "pipe",
    stderr: "inherit",
  });
  const timer = setTimeout(() => child.kill(), 45_000);
  const said = await new Response(child.stdout).text();
  expect([said, await child.exited]).toEqual([
    `Cannot listen on 127.0.0.1:${taken.port}: the port is in use\n`,
    0,
  ]);
  clearTimeout(timer);
  await rm(data, { recursive: true });
});
