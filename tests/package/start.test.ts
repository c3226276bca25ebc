/** `npm start` runs a node, and with arguments any command. */
import { expect, test } from "bun:test";
import { createServer } from "node:net";
import { join } from "node:path";
import { runProgram } from "../harness/program.ts";
import { slow } from "../harness/slow.ts";

const command = [process.execPath, join(import.meta.dir, "../../tools/start.ts")];

slow.test("without arguments it is carillon dev", async () => {
  // Holds the port on which the node would listen, so that the command fails and names it. If another process
  // holds it already, the result is the same.
  const holder = createServer();
  await new Promise<void>((resolve) => {
    holder.once("error", () => resolve());
    holder.listen(4_100, "127.0.0.1", resolve);
  });
  const { code, stderr } = await runProgram([], { command });
  holder.close();
  expect([code, stderr]).toEqual([
    2,
    "✗ Cannot listen on 127.0.0.1:4100: the port is in use\n  try: carillon dev --port 0   (picks a free port)\n",
  ]);
});

test("with arguments it is the program", async () => {
  const [ours, theirs] = [await runProgram(["help", "kv"], { command }), await runProgram(["help", "kv"])];
  expect(ours).toEqual(theirs);
  expect(ours.stdout).toContain("kv put");
});
