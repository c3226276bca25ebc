/** `pinger.ts URL PID`: when its input ends, prints the most milliseconds that the node's main thread has worked during a request. */
import { readFileSync } from "node:fs";
import { setPriority } from "node:os";
import process from "node:process";

const [url, pid] = process.argv.slice(2);
const workedMs = (): number => parseInt(readFileSync(`/proc/${pid}/task/${pid}/schedstat`, "latin1")) / 1e6;
const ping = (): Promise<string> => fetch(`${url}/livez`).then((response) => response.text());

if (process.getuid!() === 0) setPriority(-15);
let [longestMs, isOpen] = [0, true];
void Bun.stdin.text().then(() => isOpen = false);
await ping();
do {
  const before = workedMs();
  await ping();
  longestMs = Math.max(longestMs, workedMs() - before);
  await Bun.sleep(10);
} while (isOpen);
console.log(longestMs);
