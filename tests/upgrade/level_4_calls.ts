/** Calls that are refused below command level 4. A cluster that is mixed with 0.3.0, or held at its level, must serve them. */
import { expect } from "bun:test";
import type { Carillon, Purging } from "../../mod.ts";

/** Leaves no key with the prefix. */
export async function useLevel4(db: Carillon & Purging, prefix: string): Promise<void> {
  const key = `${prefix}cart`;
  await db.kv.put(key, "old", { ttlMs: 600_000 });
  const { expiresAtMs } = (await db.kv.get(key))!;
  await db.txn().put(key, "new", { keepTtl: true }).commit();
  const entry = (await db.kv.get(key))!;
  expect([entry.text(), entry.expiresAtMs]).toEqual(["new", expiresAtMs]);
  await db.kv.delete(key);
  await db.kv.purge({ prefix });
  await expect(db.kv.get(key, { at: entry.version })).rejects.toMatchObject({ code: "compacted" });
}
