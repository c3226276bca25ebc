/** Which commands `async` may acknowledge before their sync. */
import { expect, test } from "bun:test";
import { packCommands } from "../../../core/entry.ts";
import * as command from "../../../services/machines/command.ts";
import { opAnnounce } from "../../../services/machines/kv/losses.ts";
import * as kv from "../../../services/machines/kv/command.ts";
import * as moves from "../../../services/machines/kv/moves.ts";
import * as log from "../../../services/machines/log/command.ts";
import { mustSync } from "../../../services/machines/must_sync.ts";
import * as queue from "../../../services/machines/queue/command.ts";

const { kvService, logService, queueService } = command;

/** The verdicts on a command without a key, with one, and with a bound too. Each is the first of a batch. */
function verdicts(service: number, op: number): boolean[] {
  const plain = Uint8Array.of(...new Uint8Array(command.headerBytes), op, 0);
  const keyed = [undefined, { since: 5 }].map((bound) =>
    command.stamp(command.withKey(plain, service, "key", plain, bound), service + command.keyedBit, 1)
  );
  return [command.stamp(plain, service, 1), ...keyed].map((bytes) => mustSync(packCommands([bytes]), 4));
}

test.each([
  ["a put", kvService, kv.opPut],
  ["a deletion", kvService, kv.opDelete],
  ["an append", logService, log.opAppend],
  ["a message", command.multicastService, 1],
  ["a transaction", command.txnService, 2],
  ["a take", queueService, queue.opTakeFlagged],
  ["a settlement", queueService, queue.opSettleV3],
])("%s needs no sync", (_, service, op) => {
  expect(verdicts(service, op)).toEqual([false, false, false]);
});

test.each([
  ["a hand-over", kvService, moves.opHandOver],
  ["a page of copies", kvService, moves.opAdoptPage],
  ["a purge", kvService, kv.opPurgeThrough],
  ["an announced loss", kvService, opAnnounce],
  ["the deletion of a log", logService, log.opDelete],
  ["a step of a log move", command.logMoveService, 1],
  ["a change of the catalog", command.catalogService, 1],
  ["a decision", command.parkingService, 1],
  ["a future op", kvService, 200],
  ["a future service", 100, 1],
])("%s is synced", (_, service, op) => {
  expect(verdicts(service, op)).toEqual([true, true, true]);
});
