/** How an entry node estimates the timestamp that a distant group can keep. */
import { expect, test } from "bun:test";
import { origin } from "../../../core/ids.ts";
import { Contacts, type ContactsOptions, earliestAt } from "../../../services/commit/contacts.ts";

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
