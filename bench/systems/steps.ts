/** Measures the longest step of a node's event loop from outside. */
import { join } from "node:path";

/** In CPU time, so that other processes add nothing. It may join two steps, or miss the first 10 ms of one. */
export async function longestStepMs(
  url: string,
  pid: number,
  during: () => Promise<unknown>,
): Promise<number> {
  // In a process of its own, because the load would delay it.
  const pinger = Bun.spawn([
    process.execPath,
    join(import.meta.dir, "../programs/pinger.ts"),
    url,
    String(pid),
  ], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  await during().finally(() => pinger.stdin.end());
  return parseFloat(await new Response(pinger.stdout).text());
}
