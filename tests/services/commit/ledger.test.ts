/** Which reported votes a node may rely on. */
import { expect, test } from "bun:test";
import { Ledger } from "../../../services/commit/ledger.ts";
import { unknown } from "../../../services/commit/votes.ts";
import { txnService } from "../../../services/machines/command.ts";
import { nameOf } from "../../../services/machines/parking/parked.ts";

test("a survivor's yes no longer counts once a participant is given up, because it may have committed since", () => {
  const lost = new Set<number>();
  const ledger = new Ledger({
    isRemoved: () => false,
    statusOf: () => unknown,
    lost: { includesAny: (groups: readonly number[]) => groups.some((group) => lost.has(group)) },
  } as never, () => 0);
  const id = { position: { major: 5, group: 1, minor: 0 }, origin: 1 };
  const entry = ledger.of({ ...id, name: nameOf(id), service: txnService, participants: [1, 2, 3] });
  ledger.record(1, id, { kind: "yes" });
  expect(ledger.statusOf(1, entry, 2).kind).toBe("yes");
  lost.add(3);
  expect(ledger.statusOf(1, entry, 2).kind).toBe("unknown");
  ledger.record(1, id, { kind: "committed" });
  expect(ledger.statusOf(1, entry, 2).kind).toBe("committed");
});
