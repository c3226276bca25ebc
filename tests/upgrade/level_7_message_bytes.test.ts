/** Command level 7's transactions with a message. Journals and checkpoints have these bytes. */
import { expect, test } from "bun:test";
import { headerBytes, keyedBit, stamp, txnService, withKey } from "../../services/machines/command.ts";
import { encodeTxn, type Operation, readTxn } from "../../services/machines/txn/command.ts";
import { isTxnWithMessage, messageOfTxn } from "../../services/machines/txn_message.ts";
import { Reader } from "../../services/memory/bytes.ts";

const message = Uint8Array.of(1, 2, 0, 0, 7);
const sent: Operation = { kind: "multicast", number: 1, group: 2, key: "", message };
const deleted: Operation = { kind: "delete", number: 0, group: 2, key: "k" };

test.each([
  [[sent, deleted], false, "02001d010002000000050000000102000007030000020001006b"],
  [[deleted], true, "01001e030000020001006b"],
  [[deleted], false, "0100030000020001006b"],
])("part %#", (operations, isElsewhere, stored) => {
  const bytes = stamp(encodeTxn(operations, false, isElsewhere), txnService, 1);
  expect(Buffer.from(bytes.subarray(headerBytes)).toString("hex")).toBe(stored);
  expect(readTxn(new Reader().reset(bytes, headerBytes))).toEqual(operations);
  for (let end = headerBytes; end < bytes.length; end++) {
    expect(readTxn(new Reader().reset(bytes, headerBytes, end))).toBeNull();
  }
  const keyed = [{}, { since: 1 }].map((bound) =>
    stamp(withKey(bytes, txnService, "key", bytes, bound), txnService + keyedBit, 1)
  );
  const isSent = operations.includes(sent);
  for (const command of [bytes, ...keyed]) {
    expect(messageOfTxn(command, 0, command.length)).toEqual(isSent ? message : null);
    expect(isTxnWithMessage(command)).toBe(isSent || isElsewhere);
  }
});
