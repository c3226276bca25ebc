/** Keys that are written once and read in the end. Where clients overwrite their keys, the next write hides a lost one. */
import type { Millis } from "../../../core/ids.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Client } from "../client.ts";
import type { Kit, Users } from "./kit.ts";

const prefixes = ["a-once-", "z-once-"];
/** A few keys are enough, and every move copies them all. */
const pauseMs: Millis = 300;

export class WriteOnce implements Users {
  readonly #kit: Kit;
  /** The version of each acknowledged key. Its value is its name. */
  readonly #versions = new Map<string, string>();

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  begin(): Promise<void>[] {
    return prefixes.map((prefix) => this.#write(this.#kit.client(`writer of ${prefix}`), prefix));
  }

  async finish(client: Client): Promise<void> {
    for (const prefix of prefixes) {
      const list = () =>
        client.ask(({ kv }) => Array.fromAsync(kv.list({ prefix, timeoutMs: client.timeoutMs })));
      let reply = await list();
      for (; !reply.ok; reply = await list()) await client.pause(20);
      for (const [key, version] of this.#versions) {
        const entry = reply.value.find((one) => one.key === key);
        demand(
          !key.startsWith(prefix) || entry?.version === version && entry.text() === key,
          "write-once",
          () =>
            `"${key}" was written at ${version}, but ${client.name} finds ${
              entry ? `"${entry.text()}" at ${entry.version}` : "nothing"
            }`,
        );
      }
    }
  }

  check(): void {}

  async #write(client: Client, prefix: string): Promise<void> {
    for (let number = 1; !client.closing; number++) {
      const key = prefix + number;
      // With the condition, a late duplicate cannot change the version.
      const reply = await client.ask(({ kv }) =>
        kv.put(key, key, { ifVersion: null, timeoutMs: client.timeoutMs })
      );
      if (reply.ok && reply.value.ok) this.#versions.set(key, reply.value.version);
      await client.pause(pauseMs);
    }
  }
}
