/** The takes and settlements of a consumer over HTTP. */
import type { Job, Settled, Settlement, Taken, TakeOptions } from "../../services/api.ts";
import { consumerOperations } from "../../services/operations/log.ts";
import { takeRemotely } from "../../services/queue/remote_take.ts";
import { type Batched, batchItem } from "./batch_item.ts";
import { type Document, documentsOf, maybeNumber, numberOf, recordOf, textOf, textsOf } from "./items.ts";
import { hostOf } from "./queue.ts";
import { type DataRequest, jsonBody, polled, type Recorded, withQuery } from "./request.ts";
import type { Transport } from "./transport.ts";

/** Longer parameters are sent in the body, because servers and proxies refuse long URLs. */
const queryLengthMax = 4_000;

/** Sends a request whose path follows that of the consumer. */
type SendToConsumer = <T>(
  operation: Recorded,
  options: object,
  request: Omit<DataRequest<T>, "lane">,
) => Promise<T>;

export class RemoteLeases {
  readonly #transport: Transport;
  readonly #log: string;
  readonly #name: string;
  readonly #send: SendToConsumer;

  constructor(transport: Transport, log: string, name: string, send: SendToConsumer) {
    this.#transport = transport;
    this.#log = log;
    this.#name = name;
    this.#send = send;
  }

  take(options: TakeOptions = {}): Promise<Taken> {
    return takeRemotely(
      { take: (one) => this.#take(one), settle: (one) => this.settle(one) },
      options,
      hostOf(this.#transport),
    );
  }

  #take(options: TakeOptions = {}): Promise<Taken> {
    const maxTries = options.maxTries === Infinity ? 0 : options.maxTries;
    let hasTaken = false;
    const ask = (waitMs: number, generation: number | undefined): Promise<Taken> => {
      const mustExist = !options.waitOnly && hasTaken || options.mustExist;
      const fields = { ...options, maxTries, waitMs, generation, mustExist };
      // A long poll would hold a batch open, and only headers have the flags.
      const isPlain = waitMs === 0 && !options.waitOnly && !mustExist && !options.countCrashes;
      return this.#send(consumerOperations.take, options, {
        fields,
        method: "POST",
        path: "/take",
        waitMs,
        onlyReads: options.waitOnly === true,
        batched: isPlain ? this.#item(consumerOperations.take, fields) : undefined,
        result: (document) => {
          hasTaken = true;
          return {
            jobs: documentsOf(document, "jobs").map((job) => jobOf(job, this.#log, this.#name)),
            ...document.isolated === true && { isolated: true as const },
            ...maybeNumber(document, "generation"),
            position: textOf(document, "position"),
          };
        },
      });
    };
    return polled(this.#transport, options, ask, ({ jobs }) => jobs.length === 0 && !options.waitOnly);
  }

  async settle(settlement: Settlement): Promise<Settled> {
    const { done, retry, postpone, afterMs, release, extend, start, leaseMs, fail, reason, failures } =
      settlement;
    const stack = settlement.stack || undefined;
    const jobs = { done, retry, postpone, release, extend, start, fail, reason, stack };
    // In a query or a batch, `start` is otherwise the bound of a range.
    const body = start || stack || withQuery("", jobs).length > queryLengthMax ? jsonBody(jobs) : null;
    return await this.#send(consumerOperations.settle, settlement, {
      fields: body === null ? settlement : { afterMs, leaseMs, failures },
      method: "POST",
      path: "/settle",
      content: () => body ?? {},
      expected: [412],
      batched: start || stack ? undefined : this.#item(consumerOperations.settle, settlement),
      result: (result) => ({
        lost: textsOf(result, "lost"),
        ...result["unknown"] !== undefined && { unknown: textsOf(result, "unknown") },
        position: textOf(result, "position"),
      }),
    });
  }

  #item(operation: Recorded, options: object): Batched {
    const batched = batchItem(operation, this.#log, options);
    if (batched.item !== null) batched.item.consumer = this.#name;
    return batched;
  }
}

/** It assigns single fields, since merging objects is a measurable part of a job's CPU time. */
function jobOf(document: Document, log: string, consumer: string): Job {
  const job = recordOf(document) as { -readonly [Field in keyof Job]: Job[Field] };
  const { key, appendedId, schedule, crashes } = document;
  job.log = log;
  job.consumer = consumer;
  job.id = textOf(document, "id");
  job.tries = numberOf(document, "tries");
  if (typeof key === "string") job.key = key;
  if (typeof appendedId === "string") job.appendedId = appendedId;
  if (typeof schedule === "string") job.schedule = schedule;
  if (typeof crashes === "number") job.crashes = crashes;
  return job;
}
