/** Runs the clients of KV Connect, and sends its messages without one. */
import { join } from "node:path";
import {
  AtomicWrite,
  AtomicWriteOutput,
  encodings,
  mutationTypes,
} from "../../../../../edge/protocols/facades/deno/messages.ts";
import * as pb from "../../../../../edge/protocols/facades/protobuf.ts";

export const root = join(import.meta.dir, "../../../../..");
export const deno = join(root, "node_modules/.bin/deno");

/** Returns the standard output. Throws with the standard error if the program fails. */
export async function output(command: readonly string[], env: Record<string, string> = {}): Promise<string> {
  const child = Bun.spawn([...command], {
    cwd: root,
    env: { ...process.env, NO_COLOR: "1", DENO_NO_UPDATE_CHECK: "1", DENO_KV_ACCESS_TOKEN: "none", ...env },
    stderr: "pipe",
    timeout: 55_000,
  });
  const [stdout, stderr] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
  ]);
  if (await child.exited !== 0) throw new Error(`${command[0]} failed: ${stderr.slice(0, 4_000)}`);
  return stdout.trim();
}

export function inDeno(program: string, env?: Record<string, string>): Promise<string> {
  // Deno retries for ever, so it would outlive a test that fails.
  const limited = `setTimeout(() => Deno.exit(1), 55_000);\n${program}`;
  return output([deno, "eval", "--no-config", "--no-lock", "--unstable-kv", limited], env);
}

/** The encoding of a key whose parts are strings. */
export function packed(...parts: string[]): Uint8Array {
  return new TextEncoder().encode(parts.map((part) => `\x02${part}\0`).join(""));
}

export function sumOf(key: Uint8Array, by: number): Uint8Array<ArrayBuffer> {
  const value = { data: Uint8Array.of(by, 0, 0, 0, 0, 0, 0, 0), encoding: encodings.u64 };
  return pb.encode(AtomicWrite, { mutations: [{ key, value, type: mutationTypes.sum }] });
}

export function writeStatus(body: Uint8Array): number {
  return pb.decode(AtomicWriteOutput, body).status;
}
