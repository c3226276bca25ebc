/** Transactions over HTTP. They are validated like embedded ones, before anything is sent. */
import { CarillonError } from "../../core/errors.ts";
import { formatPosition, type Position } from "../../core/position.ts";
import type { CallOptions, IdempotentOptions, TxnOutcome, TxnResult } from "../../services/api.ts";
import type { SnapshotRequest, TakenSnapshot } from "../../services/dispatch/gather/snapshot.ts";
import { widestServiceLimits } from "../../services/limits.ts";
import { isMessage, isOnLog } from "../../services/machines/txn/kinds.ts";
import { binaryString } from "../../services/memory/bytes.ts";
import type { Content } from "../../services/memory/content.ts";
import { carillonOperations } from "../../services/operations/carillon.ts";
import {
  isCheck,
  rangeOf,
  reads,
  refuseUnclearRanges,
  type Step,
  Steps,
  writes,
} from "../../services/txn/steps.ts";
import { decodeCbor, encodeCbor } from "../codec/cbor.ts";
import { boundsData, keyed } from "../formats/bounds.ts";
import { batchItem } from "./batch_item.ts";
import type { Subject } from "./call.ts";
import {
  asDocument,
  countedIn,
  type Document,
  documentIn,
  documentOf,
  documentsOf,
  entryOfDocument,
  keyIn,
  malformed,
  numberOf,
  replayedOf,
  textOf,
} from "./items.ts";
import { laneOf, laneOfAll, laneOfLog } from "./lanes.ts";
import { callOf, jsonBody, writeOf } from "./request.ts";
import type { Transport } from "./transport.ts";

export class RemoteTransaction extends Steps {
  readonly #transport: Transport;

  constructor(transport: Transport) {
    super({ cbor: { encodeCbor, decodeCbor }, limits: widestServiceLimits });
    this.#transport = transport;
  }

  protected run(steps: readonly Step[], options: IdempotentOptions = {}): Promise<TxnResult> {
    refuseUnclearRanges(steps);
    const operations = steps.filter((step) => !isCheck(step));
    const bodyOf = (contentData: ContentData): Document => ({
      checks: steps.filter(isCheck).map((step) => stepData(step, contentData)),
      ops: operations.map((step) => stepData(step, contentData)),
    });
    const [isReading, isWriting] = [reads(steps), writes(steps)];
    const batched = batchItem(carillonOperations.commit, bodyOf(({ type, bytes }) => ({ type, bytes })), {});
    const onData = steps.filter((step) => !isMessage(step));
    const [first, ...others] = onData.map(subjectOf);
    return this.#transport.run<TxnResult>({
      ...first,
      others,
      // A message has to keep its order with the client's other messages.
      mayDetour: isWriting && onData.length === steps.length,
      hasMessage: onData.length < steps.length,
      verb: batched.verb,
      // A batch limits the size of its results, which it cannot do after a write.
      item: isReading && isWriting ? null : batched.item,
      bytes: batched.bytes,
      lane: laneOfAll(
        steps.flatMap((step) =>
          isMessage(step) ? step.groups : isOnLog(step) ? laneOfLog(step.key) : laneOf(step.key)
        ),
      ),
      writes: isWriting,
      settings: isReading ? callOf(options) : writeOf(options),
      fromResult: (result) => resultOf(operations, result),
      request: () => ({
        method: "POST",
        path: "/v1/txn",
        headers: { "content-type": "application/json" },
        body: JSON.stringify(bodyOf(documentOf)),
        onlyReads: !isWriting,
        expected: [412],
      }),
    });
  }
}

export async function takeSnapshot(
  transport: Transport,
  { ranges, optional }: SnapshotRequest,
  options: CallOptions = {},
): Promise<TakenSnapshot> {
  const body = jsonBody({ ranges: ranges.map(boundsData), optional: optional.map(boundsData) });
  const call = {
    method: "POST",
    path: "/v1/snapshot",
    onlyReads: true,
    ...body,
    ...callOf(options),
  } as const;
  const document = documentIn(await transport.callNow(call));
  const bound = (range: Document, name: string): string =>
    binaryString(keyIn({ key: range[name] ?? "", key64: range[`${name}64`] }).keyBytes);
  const included = documentsOf(document, "included")
    .map((range) => ({ from: bound(range, "start"), to: bound(range, "end") || null }));
  return { position: textOf(document, "position"), included };
}

function subjectOf(step: Step): Subject {
  const { key } = step;
  if (isOnLog(step)) return { log: key };
  const { to } = rangeOf(step);
  return to === `${key}\0` ? { key } : { key, end: to };
}

function resultOf(operations: readonly Step[], document: Document): TxnResult {
  const [ok, position, replayed] = [
    document.ok !== false,
    textOf(document, "position"),
    replayedOf(document),
  ];
  if (!ok) return { ok, position, failed: documentsOf(document, "failed").map(failedIn), ...replayed };
  const results = documentsOf(document, "results");
  if (results.length !== operations.length) malformed("it does not have one result per operation");
  return {
    ok,
    position,
    results: results.map((result, index) => outcomeOf(operations[index]!, result)),
    ...replayed,
  };
}

/** The fields of a value, in JSON or in CBOR. */
type ContentData = (content: Content) => Document;

function stepData(step: Step, contentData: ContentData): Document {
  switch (step.kind) {
    case "check":
      return {
        ...keyed("key", step.key),
        version: step.version === null ? null : formatPosition(step.version),
        ...unrenewedData(step),
      };
    case "value":
      return { ...keyed("key", step.key), ...contentData(step.content) };
    case "put":
      return {
        ...keyed("put", step.key),
        ...contentData(step.content),
        ...ttlData(step),
        ...step.keepTtl && { keepTtl: true },
      };
    case "unchanged":
      return { range: boundsData(rangeOf(step)), since: formatPosition(step.since), ...unrenewedData(step) };
    case "erase":
      return {
        deleteRange: step.key === "" && step.to === null ? { everything: true } : boundsData(rangeOf(step)),
      };
    case "add":
      return {
        ...keyed("add", step.key),
        ...keyed("suffix", step.suffix),
        ...contentData(step.content),
        ...ttlData(step),
      };
    case "number":
      return {
        ...keyed(step.how, step.key),
        [step.how === "sum" ? "by" : "value"]: step.value,
        ...ttlData(step),
      };
    case "append":
      return { append: step.key, ...contentData(step.content) };
    case "enqueue": {
      const { delayMs, ...rest } = step.options;
      return {
        append: step.key,
        ...contentData(step.content),
        ...rest,
        ...delayMs && { delay: `${delayMs}ms` },
      };
    }
    case "cancel":
      return { cancel: step.key, id: step.id };
    case "multicast":
      return { multicast: [...step.groups], ...contentData(step.content) };
    case "done":
      return { done: step.job, log: step.key, consumer: step.consumer };
    case "list":
      return { ...keyed("list", step.key), limit: step.limit };
    case "get":
    case "delete":
      return keyed(step.kind, step.key);
    case "update":
    case "etcd":
      throw new CarillonError("bad-request", "Cannot send an update: only a node's adapters have them");
  }
}

function unrenewedData({ unrenewedSince }: { readonly unrenewedSince?: Position }): Document {
  return unrenewedSince === undefined ? {} : { unrenewedSince: formatPosition(unrenewedSince) };
}

function ttlData({ micros }: { readonly micros: number }): Document {
  return micros === 0 ? {} : { ttl: micros / 1_000_000 };
}

function failedIn(document: Document): (TxnResult & { readonly ok: false })["failed"][number] {
  const version = document.version === null ? null : textOf(document, "version");
  return {
    check: numberOf(document, "check"),
    version,
    ...typeof document.job === "string" && { job: document.job },
  };
}

function outcomeOf({ kind }: Step, result: Document): TxnOutcome {
  switch (kind) {
    case "delete":
    case "cancel":
      return { kind: "delete", existed: result.existed === true };
    case "erase":
      return { kind: "deleteRange", deleted: numberOf(result, "deleted") };
    case "add":
      return { kind, ...keyIn(result) };
    case "number":
      return { kind, ...countedIn(result) };
    case "append":
    case "enqueue":
      return { kind: "append", offset: numberOf(result, "offset") };
    case "multicast":
      return { kind };
    case "get":
      return { kind, entry: result.entry === null ? null : entryOfDocument(asDocument(result.entry)) };
    case "list":
      return { kind, entries: documentsOf(result, "entries").map(entryOfDocument) };
    default:
      return { kind: "put" };
  }
}
