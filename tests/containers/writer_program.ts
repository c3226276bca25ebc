/** The process of writer.ts in the engine. It uses the library's client, and prints JSON. */
import { readFileSync } from "node:fs";
import { open } from "../../mod.ts";
import { elapse } from "../harness/until.ts";

export interface Task {
  /** `write` continues until its standard input ends. */
  readonly kind: "write" | "read";
  readonly urls: readonly string[];
  readonly directory: string;
  readonly prefix: string;
}

export type Report = { readonly key: string; readonly value: string } | { readonly failure: string };

const { kind, urls, directory, prefix }: Task = JSON.parse(process.argv[2]!);
const carillon = await open([...urls], {
  token: readFileSync(`${directory}/secrets/clients/app.token`, "utf8"),
  ca: `${directory}/secrets/tls/ca.crt`,
});

async function write(key: string): Promise<Report> {
  const value = crypto.randomUUID();
  try {
    await carillon.kv.put(key, value);
    return { key, value };
  } catch (error) {
    return { failure: String(error) };
  }
}

if (kind === "write") {
  let isWanted = true;
  void Bun.stdin.text().then(() => isWanted = false);
  for (let number = 0; isWanted; number++) {
    await Bun.write(Bun.stdout, `${JSON.stringify(await write(`${prefix}${number}`))}\n`);
    await elapse(25, "the pace of the load");
  }
} else {
  // The linearizable read makes the replica catch up, and the local one shows what it has itself.
  await carillon.kv.get(prefix);
  const entries = await Array.fromAsync(carillon.kv.list({ prefix, consistency: "local" }));
  await Bun.write(Bun.stdout, JSON.stringify(entries.map((entry) => [entry.key, entry.text()])));
}
await carillon.close();
