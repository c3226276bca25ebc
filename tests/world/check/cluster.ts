/** The checks of the whole cluster at the end of a run. */
import { demand } from "../../sim/oracle/violation.ts";
import { retried } from "../moves.ts";
import { read, save } from "../work/saved.ts";
import type { World } from "../world.ts";

/** A backup reads what the groups store, and a scan what the configuration gives them. After a recovery they must agree. */
export async function checkBackupMatches(world: World): Promise<void> {
  const { operator } = world;
  const { services } = operator.at(world.reachable()[0]!).components;
  const saved = await read(await operator.until("a backup", () => save(services, {})));
  const entries = await retried(world, () => Array.fromAsync(services.kv.list({ keysOnly: true })));
  const logs = await retried(world, () => services.logs());
  for (
    const [inBackup, listed] of [
      [[...saved.entries.keys()], entries.map(({ key }) => key)],
      [[...saved.logs.keys()], logs.map(({ name }) => name)],
    ] as const
  ) {
    const odd = [...inBackup, ...listed].find((name) => inBackup.includes(name) !== listed.includes(name));
    demand(
      odd === undefined,
      "recovery",
      () => `only ${listed.includes(odd!) ? "a list" : "a backup"} has "${odd}"`,
    );
  }
}
