/** The process of writer.ts in the engine. It uses the library's client, and prints JSON. */
import { readFileSync } from "node:fs";
import { type CarillonError, open } from "../../mod.ts";
import { elapse } from "../harness/until.ts";

export interface Task {
  /** `write` continues until its standard input ends. */
  readonly kind: "write" | "read" | "fill";
  readonly urls: readonly string[];
  readonly directory: string;
  readonly prefix: string;
}

export type Report = { readonly key: string; readonly value: string } | { readonly failure: string };

const { kind, urls, directory, prefix }: Task = JSON.parse(process.argv[2]!);
const carillon = await open([...urls], {
  token: readFileSync(`${directory}/secrets/clients/app.token`, "utf8"),
  ca: urls[0]!.startsWith("https:") ? `${directory}/secrets/tls/ca.crt` : undefined,
});

async function write(key: string): Promise<Report> {
  const value = crypto.randomUUID();
  try {
    // With an idempotency key, the client also retries a write whose connection has broken.
    await carillon.kv.put(key, value, { idempotencyKey: value });
    return { key, value };
  } catch (error) {
    return { failure: `${(error as CarillonError).code}: ${error}` };
  }
}

async function fill(): Promise<unknown> {
  const value = crypto.getRandomValues(new Uint8Array(16_000));
  let refusal: CarillonError | undefined;
  let count = 0;
  await Promise.all(Array.from({ length: 64 }, async () => {
    while (refusal === undefined) {
      await carillon.kv.put(`${prefix}${count++}/`.padEnd(1_000, "k"), value).catch((error) =>
        refusal ??= error
      );
    }
  }));
  return { code: refusal!.code, outcome: refusal!.outcome, message: refusal!.message, count };
}

if (kind === "fill") {
  await Bun.write(Bun.stdout, JSON.stringify(await fill()));
} else if (kind === "write") {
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
