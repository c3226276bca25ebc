/**
 * Divides a node's memory budget among its caches and buffers (docs/design/store.md). Each is a fraction of the budget, up to
 * its default. They are rarely all full at once; memory_guard.ts handles the rest.
 */
import { defaultLimits as core, type Limits } from "../../../core/limits.ts";
import { defaultServiceLimits as services, type ServiceLimits } from "../../../services/limits.ts";
import { type AdmissionLimits, defaultAdmissionLimits as admission } from "../../access/admission.ts";
import { read } from "../../config/read.ts";
import * as setting from "../../config/settings.ts";
import type { StoreSettings } from "../../config/store.ts";
import { growthBytesMax } from "../../network/forwarding/caller.ts";
import type { ForwardingLimits } from "../../network/forwarding/peer_requests.ts";
import { heldBytesMax } from "../../network/forwarding/responder.ts";
import { payloadBytesMax } from "../../network/link/queue.ts";
import { responseBytesMax } from "../../protocols/http/large_responses.ts";
import { delayedBytesMax } from "../../protocols/http/token_refusals.ts";
import type { Resources } from "../../runtime.ts";
import {
  type CheckpointLimits,
  defaultCheckpointLimits as checkpoints,
} from "../../storage/checkpoints/limits.ts";

export interface Budget {
  readonly bytes: number;
  readonly source: "setting" | "container" | "machine";
  /** For the keys, logs, queues and key ranges of all groups. */
  readonly keyBytes: number;
  /** For these and the values together, on a node without a disk. */
  readonly valueBytes: number;
  /** For idempotency records. More of them reduce `keyBytes`. */
  readonly recordBytes: number;
  /** For the commands that wait for other groups, and for the caches of counters. */
  readonly parkedBytes: number;
  readonly counterBytes: number;
  /** For the values in all histories of a node without a disk. */
  readonly historyBytes: number;
  /** Records that wait to be written to the journal. */
  readonly backlogBytes: number;
  /** The send queue of each payload lane of a link. */
  readonly laneBytes: number;
  /** What clients have yet to read of large responses. */
  readonly responseBytes: number;
  /** What the HTTP server may keep for all streams while memory is short. */
  readonly serverBuffersBytes: number;
  /** Requests with invalid tokens that wait for their refusal. */
  readonly refusalBytes: number;
  readonly core: Partial<Limits>;
  readonly services: Partial<ServiceLimits>;
  readonly checkpoints: Partial<CheckpointLimits>;
  readonly admission: AdmissionLimits;
  readonly forwarding: ForwardingLimits;
}

const mebibyte = 1 << 20;
const backlogBytesMax = 64 << 20;
/** Of one partition's history. */
const indexBytesMax = 2 ** 31;
const readBytesMax = 64 << 20;
/** What the runtime and the buffers need, however many keys there are. */
const workingBytes = 256 << 20;

/** `memoryMb`, `watches`: the options of these names. `groups`: how many the node is a member of. Throws `config`. */
export function budgetOf(
  memoryMb: number | undefined,
  groups: number,
  resources: Resources,
  watches?: number,
): Budget {
  if (watches !== undefined) read(setting.watches, watches, "the option watches");
  const { bytes, source } = memoryMb === undefined ? resources.memoryLimit() : {
    bytes: read(setting.memoryMb, memoryMb, "the option memoryMb") * 2 ** 20,
    source: "setting" as const,
  };
  /** The budget divided by `parts`, but at most `most`, and at least `leastMb`. */
  const share = (parts: number, most: number, leastMb = 0): number =>
    Math.min(most, Math.max(leastMb * mebibyte, Math.floor(bytes / parts)));
  const each = Math.max(groups, 1);
  // Two of the largest commands.
  const pendingBytes = share(32 * each, core.pendingBytes, 4);
  // A restore builds the new index beside the old one.
  const keyBytes = Math.floor(Math.max(bytes / 8, (bytes - workingBytes) / 2));
  return {
    bytes,
    source,
    keyBytes,
    valueBytes: Math.floor(bytes / 2),
    recordBytes: Math.floor(bytes / 8),
    parkedBytes: Math.floor(bytes / 16),
    counterBytes: Math.floor(bytes / 32),
    historyBytes: Math.floor(bytes / 8),
    backlogBytes: share(32, backlogBytesMax, 8),
    laneBytes: Math.min(payloadBytesMax, 2 * pendingBytes),
    // The largest page, in base64.
    responseBytes: share(16, responseBytesMax, 24),
    serverBuffersBytes: Math.floor(bytes / 8),
    refusalBytes: share(32, delayedBytesMax),
    core: {
      pendingBytes,
      windowBytes: share(64 * each, core.windowBytes, 2),
      aheadBytes: share(32 * each, core.aheadBytes, 2),
      suffixBytes: share(128, core.suffixBytes),
      suffixesBytes: share(32, core.suffixesBytes),
    },
    services: {
      historyIndexBytes: 2 **
        Math.round(Math.log2(share(Math.max(64, 16 * each), services.historyIndexBytes))),
      // The active data file and its table take about three times as much again.
      deletionIndexBytes: 2 ** Math.round(Math.log2(share(16, services.deletionIndexBytes))),
      // A power of two, so that nodes with about the same budget write identical files.
      dataFilesBytes: Math.min(services.dataFilesBytes, 2 ** Math.round(Math.log2(bytes / 8))),
      streamBytes: share(128, services.streamBytes, 2),
      // Clients need the rest of the proposer's queue.
      moveBytes: Math.floor(pendingBytes / 4),
      quotaBytes: share(32, services.quotaBytes),
      scanBytes: share(64, services.scanBytes),
      readBytes: share(64, readBytesMax),
    },
    checkpoints: {
      // Half of a lane.
      windowBytes: Math.min(checkpoints.windowBytes, pendingBytes),
      cacheBytes: share(16, checkpoints.cacheBytes),
      // One full file must not cause backpressure.
      unwrittenBytes: share(16, checkpoints.unwrittenBytes, 24),
    },
    admission: {
      ...admission,
      requestsMax: share(512 << 10, admission.requestsMax),
      requestBytesMax: share(32, admission.requestBytesMax, 8),
      streamBytes: share(32, admission.streamBytes),
      serverBufferBytes: resources.streamBufferBytes ?? 0,
      streamsMax: share(256 << 10, admission.streamsMax),
      renewalsMax: share(1 << 20, admission.renewalsMax),
      watchesMax: watches ?? share(4 << 10, admission.watchesMax),
      watchStreamsMax: watches ?? share(128 << 10, admission.watchStreamsMax),
    },
    forwarding: { growthBytes: share(64, growthBytesMax), heldBytes: share(16, heldBytesMax) },
  };
}

/**
 * Adjusts the budget to the history. One that is longer than the default needs a larger index, and a node without a disk
 * also holds the values in memory.
 */
export function withHistory(budget: Budget, groups: number, store: StoreSettings, hasDisk: boolean): Budget {
  const { bytes, keyBytes, services: own } = budget;
  const each = Math.max(groups, 1);
  const eachOf = (parts: number): number => 2 ** Math.floor(Math.log2(bytes / parts / each));
  const setBytes = (store.historyMb ?? 0) * mebibyte;
  const wanted = store.history !== undefined
    ? indexBytesMax
    : setBytes > services.historyBytes
    ? setBytes / 2
    : 0;
  const historyIndexBytes = Math.max(own.historyIndexBytes!, Math.min(wanted, eachOf(8)));
  // A large `historyMb` once took far more memory, so it must not make an upgraded node refuse keys.
  const taken = store.history === undefined ? 0 : each * (historyIndexBytes - own.historyIndexBytes!);
  return {
    ...budget,
    keyBytes: Math.max(Math.floor(bytes / 8), keyBytes - taken),
    historyBytes: Math.max(budget.historyBytes, 2 * each * setBytes),
    services: {
      ...own,
      historyIndexBytes,
      ...!hasDisk && {
        historyBytes: Math.min(services.historyBytes, eachOf(16)),
        retainedMessageBytes: Math.min(services.retainedMessageBytes, eachOf(32)),
      },
    },
  };
}
