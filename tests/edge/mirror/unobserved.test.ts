/** A program does not keep running with a copy that has stopped, unless it handles that. */
import { expect, test } from "bun:test";

const program = (handling: string): string => `
  import { open } from "./mod.ts";
  import { mirror } from "./mirror.ts";
  const node = await open();
  const apply = (changes) => { if (changes.length > 0) throw new Error("the sink is broken"); };
  const copy = mirror(node, { prefix: "a/" }, { apply, beginLoad: () => ({ write() {}, commit() {} }) });
  await copy.ready;
  ${handling};
  await node.kv.put("a/1", "");
  while (copy.status.state !== "stopped") await Bun.sleep(5);
  await node.close();
`;

test.each([["", 1], ["copy.done.catch(() => {})", 0]])(
  "with %p, it exits with %d",
  async (handling, code) => {
    const cwd = `${import.meta.dir}/../../..`;
    const child = Bun.spawn([process.execPath, "-e", program(handling)], { cwd, stderr: "pipe" });
    const said = await new Response(child.stderr).text();
    expect([await child.exited, said.includes("A mirror has stopped: the sink is broken")]).toEqual([
      code,
      code === 1,
    ]);
  },
  30_000,
);
