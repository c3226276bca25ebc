/** A watch that resumes at a lagging replica reports no renewal of an entry that its reader has seen deleted. */
import { expect, test } from "bun:test";
import type { Position } from "../../../core/position.ts";
import { RenewedEntries } from "../../../services/kv/renewed.ts";
import { kvService } from "../../../services/machines/command.ts";
import { encodeDelete, encodePutFor, encodeRenew } from "../../../services/machines/kv/command.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import { Holder } from "../machines/store/kit.ts";

const at = (major: number): Position => ({ major, group: 1, minor: 0 });

/** The reader is at 10. The replica then applies a renewal at 2, which the reader has had. */
function resumed() {
  const holder = new Holder(kvService, (files) => new KvMachine({ historyBytes: 1 << 20 }, files));
  holder.apply(at(1), encodePutFor("key", "", new Uint8Array(1), "always", 1e9));
  const parked: { position: Position }[] = [];
  const hosted = { machine: holder.machine, replica: { parking: { firstWriter: () => parked[0] } } };
  const context = { times: () => undefined };
  const renewed = new RenewedEntries(context as never, hosted as never, { from: "", to: null }, at(10));
  holder.apply(at(2), encodeRenew("key", at(1), 2e9));
  return { holder, parked, take: (passed: number) => renewed.take(at(10), null, at(passed))?.key };
}

test.each([[true, undefined], [false, "key"]])("a lagging replica waits; deleted: %p", (isDeleted, key) => {
  const { holder, take } = resumed();
  expect(take(2)).toBeUndefined();
  if (isDeleted) holder.apply(at(5), encodeDelete("key", "always"));
  expect(take(10)).toBe(key);
});

test.each([[true, undefined], [false, "key"]])("so does a parked write; it commits: %p", (commits, key) => {
  const { holder, parked, take } = resumed();
  parked.push({ position: at(5) });
  expect(take(10)).toBeUndefined();
  parked.pop();
  if (commits) holder.apply(at(5), encodeDelete("key", "always"));
  expect([take(10), take(10)]).toEqual([key, undefined]);
});
