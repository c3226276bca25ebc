/** The limits of stored data, and of the calls that read and write it. */
import { formatCount, formatTime } from "./constants.ts";
import { badRequest, compacted, overloaded, refused, type Tables, tooLarge, type Under } from "./table.ts";

export function dataTables(under: Under): Tables {
  const [core, services, edge] = [under("core/limits"), under("services/"), under("edge/")];
  const [limits, txn, queue] = [under("services/limits"), under("services/txn"), under("services/queue")];
  const [queueState, replica] = [under("services/machines/queue"), under("services/replica")];
  const [client, routes, erase] = [
    under("edge/client"),
    under("edge/client/routes"),
    under("edge/cluster/erase"),
  ];
  const count = (field: string): string => limits.count(`defaultServiceLimits.${field}`);
  const bytes = (field: string): string => limits.bytes(`defaultServiceLimits.${field}`);
  const time = (field: string): string => limits.time(`defaultServiceLimits.${field}`);
  const reserveRecords = limits.number("defaultServiceLimits.idempotencyKeys") /
    under("services/machines/idempotency").number(/Math\.ceil\(this\.#countMax \/ (\d+)\)/);
  // One row a line, as on the page.
  // deno-fmt-ignore
  return {
    data: [
      ["Key", bytes("keyBytesMax"), tooLarge],
      ["Value, record or message (`store.valueKb`)", `default ${bytes("valueBytesMax")}; at most ${limits.bytes("valueBytesCeiling")}`, "`too-large`. The setting also scales the limits of batches"],
      ["Content type", `${count("typeBytesMax")} ASCII characters`, refused],
      ["Log or consumer name (letters, digits, `_.-`; in logs also `/`)", `${services.count(/const logName = .*\{1,(\d+)\}/)} characters`, refused],
      ["TTL, delay and other durations", services.time("durationMsMax"), "`bad-request`; `too-large` for the delay of a job"],
      ["Lock TTL", `at least ${services.time("lockTtlRange.minMs")}; default ${under("services/kv").time("ttlMsDefault")}`, badRequest],
      ["Integers in counters", `±${formatCount(Number.MAX_SAFE_INTEGER)}`, badRequest],
      ["Idle logs checked for retention, per group", `${services.count("logsPerPass")} every ${under("edge/node").time("trimEveryMs")}`, "the others are trimmed later"],
    ],
    requests: [
      ["Timeout (`timeout`, `timeoutMs`)", `${time("timeoutMsMax")}; default ${time("timeoutMs")}`, badRequest],
      ["Long poll over HTTP (`wait`)", edge.time("defaultHttpLimits.waitMsMax"), badRequest],
      ["HTTP body of a batch, import or transaction", edge.bytes("batchBodyBytesMax"), tooLarge],
      ["Nesting of a JSON record", `${under("edge/formats/json").count("depthMax")} levels`, refused],
      ["Nesting of an item in a CBOR sequence", `${under("edge/formats/cbor").count("depthMax")} levels`, refused],
      ["Decoded CBOR document", `${edge.count("cborDepthMax")} levels, ${edge.count("cborItemsMax")} items`, refused],
      ["Append", `${count("batchRecordsMax")} records, ${bytes("batchBytesMax")}, ${count("logsMax")} logs`, tooLarge],
      ["Groups per message or stream", count("groupsMax"), tooLarge],
      ["Calls per `/v1/batch` request", edge.count("batchCallsMax"), tooLarge],
      ["Values in the results of a batch", edge.bytes("batchValueBytesMax"), "`too-large` for the call, which the library sends again"],
      ["Keys per `getMany`", services.count("getManyKeysMax"), tooLarge],
      ["Entries per import request", count("pageItemsMax"), tooLarge],
      ["Items per page (`limit`)", `${count("pageItemsMax")}; default ${count("pageItems")}`, tooLarge],
      ["Items per CBOR page", edge.count("cborPageItems"), "the page ends"],
      ["Bytes per scan page", bytes("pageBytesMax"), "the page ends"],
      ["Bytes per log page (`bytes`)", `${bytes("pageBytesMax")}; default ${bytes("pageBytes")}`, tooLarge],
      ["Atomic range deletion outside a transaction, per group", `${services.count("erasedPerCommand")} keys, in ${services.count("erasedRangesMax")} ranges`, "it continues in steps that readers can see"],
      ["Atomic trim or deletion of a log", `${services.count("piecesPerTrim")} stored pieces, about 1 GiB`, "it proceeds in steps that readers can see"],
      ["Calls in flight per client", `${client.count("inFlightMax")}; down to ${client.count("inFlightMin")} under overload`, "calls wait, then `overloaded`. Each group or key prefix still gets a share"],
      ["Routing hints per response", under("edge/formats/hints").bytes("hintsBytesMax"), "the rest is omitted"],
      ["Routing hints that a client caches", `${routes.bytes("rangesBytesMax")} of key ranges, ${routes.count("logsMax")} logs`, "some are evicted, and nodes forward those calls"],
      ["URLs that a client discovers", under("edge/client/nodes").count("discoveredMax"), "failed URLs are replaced"],
    ],
    transactions: [
      ["Checks and operations", `${txn.count("defaultStepsMax")} of each`, tooLarge],
      ["Values in a transaction", bytes("batchBytesMax"), tooLarge],
      ["Messages in a transaction", "1", badRequest],
      ["Entries per `list`", `${txn.count("listMax")}; default ${txn.count(/(\d+), listMax/)}`, tooLarge],
      ["Total reads (a `list` counts in each of its groups)", `${bytes("pageBytesMax")}, ${services.count("readEntriesMax")} entries`, "`too-large`; use a scan"],
      ["Placed key ranges that one range of a transaction covers", under("services/txn/ranges").count("partsMax"), tooLarge],
      ["Parked multi-group commands per group", `${count("parkedCommands")} commands, ${bytes("parkedBytes")}; as many may wait behind them`, overloaded],
    ],
    queues: [
      ["Consumers named when creating a log", services.count("consumersMax"), tooLarge],
      ["Records per take or settle", queue.count("recordsMax"), tooLarge],
      ["Records per `log.delay`", services.count("delayedMax"), tooLarge],
      ["Lease", `${queue.time("msMax")}; default ${queue.time("leaseMsDefault")}`, tooLarge],
      ["Leased jobs per consumer", services.count("openMax"), "no new records are delivered"],
      ["Job id", queue.bytes("idBytesMax"), badRequest],
      ["Attempts per record (`maxTries`)", `${services.count(/triesDefault, ([\d_]+)/)}; default ${services.count("triesDefault")}`, "the record goes to the dead-letter log"],
      ["Last error of a retried job", queue.bytes("reasonBytesMax"), "it is truncated"],
      ["Stack trace in a dead letter", `${queue.count("stackLengthMax")} characters`, "it is truncated"],
      ["Jobs per page of a listing", `${queue.count("recordsMax")}, default ${under("services/queue/listing").count("limitDefault")}; about ${bytes("pageBytes")}`, "`too-large`; the page ends with a cursor"],
      ["Names that a log remembers after `forget` of a consumer", queueState.count("forgottenMax"), "reusing an older name gives no warning"],
      ["Schedules per log", services.count("schedulesMax"), tooLarge],
      ["Value of a schedule", services.bytes("scheduledBytesMax"), tooLarge],
      ["Interval of a schedule", `${queue.time("everyMsMin")} to ${queue.time("everyMsMax")}`, badRequest],
      ["Series of consecutive slots that a schedule remembers", `${queueState.count("runsMax")}; after a restore, only the last slot`, "if clocks go back by over a day, slots between the closest series are skipped too"],
      ["Unfinished jobs per log that report their `schedule`", `${under("services/queue/schedule").count("marksMax")}; ${queueState.count("schedulesMax")} without consumers; fewer at a \`keyMemory\` quota`, "the oldest jobs run without that field"],
    ],
    history: [
      ["History on disk, for watches and reads `at` a position (`store.historyMb`)", `${bytes("historyBytes")} per partition, ${bytes("historiesBytes")} per node; plus the largest recent command`, compacted],
      ["Index of the history, in memory", `${bytes("historyIndexBytes")} per partition`, compacted],
      ["Messages retained for listeners, per group", `${bytes("retainedMessageBytes")}, ${count("retainedMessages")} messages; less if the disk is full, or a diskless node has little memory`, "`compacted`, unless the journal has the position"],
      ["Checkpointed commands in the journal, per group, until an erasure", `${core.bytes("retainBytes")}, ${core.count("retainEntries")} log entries`, "`/v1/order` gets `compacted`; a replica needs a state transfer"],
      ["Duplicate messages remembered per group", count("idempotencyKeys"), "`compacted` for streams that start before them and before the retained messages"],
      ["Coordinator terms remembered, to detect a [lost position](lost-history.md)", `${replica.count("gapsMax")}, including the last ${replica.count("exactGaps")}`, "`compacted` for positions in the shortest terms"],
      ["Multi-group commands remembered, to resume from one that a group has missed", `the last ${replica.count("positionsMax")} per replica`, compacted],
      ["Purges remembered per group", services.count("purgesMax"), "`erasure` may report an earlier one as `lost`: purge again"],
      ["Wait of `erasure` over HTTP for one node", client.time("nodeTimeoutMsMax"), "the node is reported as unreachable"],
      ["Partner partitions that an `erase` reports", `${erase.count("partnersMax")}, found within ${erase.time("forecastMs")}`, "the list is incomplete"],
      ["Completed `erase` calls remembered", erase.count("receiptsMax"), "an older one is checked like a new one"],
      ["Erased partitions of state machines remembered, with their prefixes", erase.count("receiptsMax"), "a replica may create the logs of an older one again"],
      ["Events per node", under("edge/health").count("eventsMax"), "the oldest are dropped; audit events first, while they are the majority"],
    ],
    idempotency: [
      ["Idempotency key", `${services.count("idempotencyKeyMax")} printable ASCII characters`, refused],
      ["Idempotency records per group", `${count("idempotencyKeys")}, for ${formatTime(services.number("ageMicrosMax") / 1_000)}`, "the largest [holder's](../building/tenants.md#what-tenants-share) oldest are evicted; those of others move to the reserve"],
      ["Reserve per group", `${formatCount(reserveRecords)} records; none in spanning groups`, "the holder with the most records there loses its oldest"],
    ],
  };
}
