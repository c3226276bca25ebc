/** How an entry node estimates the timestamp that a distant group can keep. */
import { expect, test } from "bun:test";
import { origin } from "../../../core/ids.ts";
import { Contacts, type ContactsOptions, earliestAt } from "../../../services/commit/contacts.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { slow } from "../../harness/slow.ts";

test("the response to a delayed copy of a probe delays no command", () => {
  let mono = 0;
  const orderer = { multiGroup: { clock: () => ({ mono }) } };
  const contacts = new Contacts({ orderer, after: () => () => {} } as unknown as ContactsOptions);
  const contact = contacts.of(1);
  const estimateAfter = (arrivalMs: number): number => {
    mono = arrivalMs + 20;
    const timing = { coordinator: 2, earliest: arrivalMs * 1_000 };
    contacts.onState(origin(2, 1), { kind: "state", group: 1, sentMs: 0, timing, missing: [] });
    return earliestAt(contact, 200, false);
  };
  const first = estimateAfter(20);
  expect([estimateAfter(150), contact.rttMs]).toEqual([first, 40]);
});

test("a slow response counts as distance only if a later request is as slow", () => {
  let mono = 0;
  const orderer = { multiGroup: { clock: () => ({ mono }) } };
  const contacts = new Contacts({ orderer, after: () => () => {} } as unknown as ContactsOptions);
  const contact = contacts.of(1);
  const roundTrip = (sentMs: number, receivedMs: number): number => {
    mono = receivedMs;
    const timing = { coordinator: 2, earliest: receivedMs * 1_000 };
    contacts.onState(origin(2, 1), { kind: "state", group: 1, sentMs, timing, missing: [] });
    return contact.rttMs;
  };
  expect([roundTrip(0, 40), roundTrip(250, 1_150), roundTrip(500, 1_400), roundTrip(1_250, 2_150)])
    .toEqual([40, 40, 40, 900]);
});

slow.test("no clock leaps ahead when a frozen region resumes", async () => {
  await using cluster = await startRegional({ regions: { eu: 1, us: 1 }, delayMs: () => 45 });
  const { txn, context: { orderer } } = cluster.at("eu1");
  let [sent, aheadMs] = [0, 0];
  const writeFor = async (ms: number): Promise<void> => {
    for (let left = ms; left > 0; left -= 100) {
      txn().put(`eu/${++sent}`, "").put(`us/${sent}`, "").commit().catch(() => {});
      await cluster.sleep(100);
      aheadMs = Math.max(aheadMs, (orderer.multiGroup.clock().stamp - orderer.timekeeping.now()) / 1_000);
    }
  };
  await writeFor(500);
  const resume = cluster.pause("us1");
  await writeFor(1_300);
  resume();
  await writeFor(1_000);
  expect(aheadMs).toBeLessThan(100);
});
