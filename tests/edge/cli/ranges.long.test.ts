/** The range operations from the command line and over plain HTTP. */
import { expect, test } from "bun:test";
import { open } from "../../../mod.ts";
import { runProgram } from "../../harness/program.ts";

const http = { host: "127.0.0.1", port: 0 };

test("kv count and txn replace a prefix that is unchanged, and only once", async () => {
  await using node = await open({ http });
  await node.txn().put("a/1", "").put("a/2", "").put("b", "").commit();
  const carillon = (...args: string[]) => runProgram(args, { env: { CARILLON_URL: node.url! } });
  const { count, position } = JSON.parse((await carillon("kv", "count", "a/", "--json")).stdout);
  const replace = ["txn", "--check-prefix", `a/=${position}`, "--delete-prefix", "a/", "--add", "a/=x"];
  const [version, ...rows] = (await carillon(...replace)).stdout.trimEnd().split("\n");
  expect([count, rows]).toEqual([2, ["delete-prefix a/\tdeleted\t2", `add a/\twritten\ta/${version}`]]);
  expect((await carillon(...replace)).code).toBe(4);
});

test("a watch with ?progress reports writes to other keys", async () => {
  await using node = await open({ http });
  const response = await fetch(`${node.url}/v1/watch?key=a&progress=100ms`);
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  const readUntil = async (wanted: string): Promise<void> => {
    while (!text.includes(wanted)) text += (await reader.read()).value!;
  };
  await readUntil("caught-up");
  const { position } = await node.txn().put("b", "").commit();
  await readUntil(position);
  expect(text).not.toContain('"put"');
  await reader.cancel();
});
