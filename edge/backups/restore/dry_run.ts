/** Stand-ins for a cluster's keys and logs, with which a restore reads the cluster and writes nothing. */
import type { Kv, LogInfo, LogSettings, Queue } from "../../../services/api.ts";
import { ifAbsent } from "./restore_log.ts";
import { checkReaches } from "./write_log.ts";

/** Has only the calls of `writeSingly`. */
export function dryKv(exists: (key: Uint8Array) => Promise<boolean>, onOverwrite: () => void): Kv {
  return {
    insert: async (key: Uint8Array) => ({ ok: !await exists(key) }),
    async put(key: Uint8Array) {
      if (await exists(key)) onOverwrite();
      return { ok: true };
    },
  } as unknown as Kv;
}

/** Has only the calls of `LogRestore`, so that a write which it lacks fails instead of reaching the cluster. */
export function dryLog(log: Queue): Queue {
  const { name } = log;
  let info: Pick<LogInfo, "group" | "first" | "next"> | undefined;
  const nothing = (): Promise<object> => Promise.resolve({ missing: 0 });
  return {
    name,
    read: log.read.bind(log),
    jobs: log.jobs.bind(log),
    consumers: log.consumers.bind(log),
    info: async (call: object) => info ?? await log.info(call),
    async create({ group = "", first = 0, retention: _, consumers: _names, ...call }: LogSettings) {
      const found = await log.info(call).catch(ifAbsent);
      if (found === null) return { ...info = { group, first, next: first }, created: true };
      checkReaches(found, { name, first });
      return info = found.next < first ? { ...found, first, next: first } : found;
    },
    appendAll({ length }: readonly unknown[]) {
      info = { ...info!, next: info!.next + length };
      return Promise.resolve({ ok: true, next: info.next });
    },
    restoreJobs: nothing,
    retain: nothing,
    consumer: () => ({ forget: nothing }),
  } as unknown as Queue;
}
