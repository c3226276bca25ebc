/** Types the commands of the README, and those of First steps for it, against a demo of three regions. */
import { expect } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Running } from "../harness/program.ts";
import { examplesOf, Reader, runInShell } from "./console.ts";

const read = (path: string): string => readFileSync(join(import.meta.dir, "../..", path), "utf8");

export const readme: string = read("README.md");
const firstSteps = read("docs/start/first-steps.md");

/** `environment` selects the curl. The demo runs in `folder`. */
export async function expectReadmeOutput(
  folder: string,
  environment: Readonly<Record<string, string>>,
): Promise<void> {
  await using demo = await Running.start(["demo", "--nodes-per-region", "1", "--port", "0"], {
    cwd: folder,
  });
  const { nodes } = demo.first as { readonly nodes: readonly { readonly httpPort: number }[] };
  const documented = ["localhost:4100", "localhost:4110", "localhost:4120"];
  const ports = new Map(documented.map((address, at) => [address, `localhost:${nodes[at]!.httpPort}`]));
  const examples = [readme, firstSteps.slice(firstSteps.indexOf("## Three regions"))].flatMap(examplesOf);
  expect(examples.length).toBeGreaterThanOrEqual(17);
  // While its page is open, the demo sends messages between the reader's. These are as frequent as this reader is fast.
  let isTyping = true;
  const samples = (async () => {
    let sent = 0;
    while (isTyping) {
      const response = await fetch(`${demo.url}/v1/demo/send?groups=fra,iad`, {
        method: "POST",
        body: "order 1",
      });
      if (response.ok) sent++;
    }
    return sent;
  })();
  const printed = await runInShell(examples, ports, environment).finally(() => isTyping = false);
  expect(await samples).toBeGreaterThan(0);
  expect(printed.length).toBe(examples.length);
  const reader = new Reader();
  expect(examples.flatMap((example, at) => reader.compare(example, printed[at]!) ?? [])).toEqual([]);
  expect(await demo.stop()).toBe(0);
}
