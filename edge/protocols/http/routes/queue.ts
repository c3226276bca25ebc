/** /v1/logs/{log}/consumers: logs as work queues. */
import { CarillonError } from "../../../../core/errors.ts";
import type { Delay, Job, Settlement, TakeOptions } from "../../../../services/api.ts";
import { msMax, whyLost } from "../../../../services/queue/times.ts";
import { consumerOperations, logOperations } from "../../../../services/operations/log.ts";
import { needsOf } from "../../../security/access/intents.ts";
import { recordData } from "../../formats/documents.ts";
import { isArray, spansOf } from "../../formats/json.ts";
import { JsonObject, refuseField } from "../../formats/json_object.ts";
import { badRequest } from "../../formats/problems.ts";
import { readObject } from "../body.ts";
import type { RouteCall, ServerContext } from "../context.ts";
import { accepted, envelope } from "../negotiate.ts";
import {
  duration,
  fromParameter,
  type Mutable,
  nameOfPath,
  numberParameter,
  partOf,
  type Query,
  readOptions,
  writeOptions,
} from "../params.ts";
import { problemReply, type Reply } from "../reply.ts";
import { admittedOf, authorize, waitSignal } from "../sessions.ts";
import { generationIn } from "./generation.ts";
import { pageReply } from "./pages.ts";

/** Enough for all records that a consumer may have open, each with a delay. */
const offsetsBytesMax = 4 << 20;

export function addQueueRoutes(server: ServerContext): void {
  const consumers = "/v1/logs/:log/consumers";
  const consumer = `${consumers}/:consumer`;
  server.add("GET", consumers, listConsumers);
  server.add("GET", consumer, consumerInfo);
  server.add("DELETE", consumer, forget);
  server.add("POST", `${consumer}/take`, take, { returnsData: true });
  server.add("POST", `${consumer}/settle`, settle);
  server.add("POST", `${consumer}/seek`, seek);
  server.add("POST", "/v1/logs/:log/delays", delay);
}

function namesIn(request: Request): { readonly log: string; readonly name: string } {
  return { log: nameOfPath(request.url), name: partOf(request.url, 4) };
}

async function listConsumers({ limits, request, query, service }: RouteCall): Promise<Reply> {
  const { log } = namesIn(request);
  const options = readOptions(request, query, limits);
  return envelope("json", 200, { consumers: await service.log(log).consumers(options) });
}

async function consumerInfo({ limits, request, query, service }: RouteCall): Promise<Reply> {
  const { log, name } = namesIn(request);
  const options = readOptions(request, query, limits);
  return envelope("json", 200, { ...await service.log(log).consumer(name).info(options) });
}

async function forget({ limits, request, query, service }: RouteCall): Promise<Reply> {
  const { log, name } = namesIn(request);
  const options = writeOptions(request, query, limits);
  return envelope("json", 200, { ...await service.log(log).consumer(name).forget(options) });
}

async function take({ server: { slices }, limits, request, query, service }: RouteCall): Promise<Reply> {
  const { log, name } = namesIn(request);
  const options: Mutable<TakeOptions> = writeOptions(request, query, limits);
  Object.assign(options, generationIn(request));
  const format = accepted(request.headers.get("accept"), ["json", "cbor"]);
  const limit = numberParameter(query, "limit", 1, 1_000);
  const leaseMs = durationIn(query, "lease", 1);
  const maxTries = numberParameter(query, "max-tries", 0, 65_534);
  const failures = query.get("failures");
  const wait = query.get("wait");
  if (limit !== undefined) options.limit = limit;
  if (leaseMs !== undefined) options.leaseMs = leaseMs;
  if (maxTries !== undefined) options.maxTries = maxTries;
  if (failures !== undefined) options.failures = failures;
  if (wait !== undefined) options.waitMs = duration(wait, "wait", 0, limits.waitMsMax);
  options.signal = wait === undefined ? request.signal : waitSignal(request);
  if (wait !== undefined) admittedOf(request)?.linger();
  const { jobs, ...rest } = await service.log(log).consumer(name).take(options);
  const dataOf = (job: Job): Record<string, unknown> => ({
    id: job.id,
    tries: job.tries,
    ...recordData(format, job),
  });
  return await pageReply(slices, format, "jobs", jobs, dataOf, rest);
}

const verbs = ["done", "retry", "release", "extend", "fail"] as const;
const jobsMax = 1_000;
/** Enough for `jobsMax` ids, or for a long reason. */
const settlementBytesMax = 256 << 10;

async function settle({ limits, request, query, service }: RouteCall): Promise<Reply> {
  const { log, name } = namesIn(request);
  const settlement: Mutable<Settlement> = writeOptions(request, query, limits);
  for (const verb of verbs) {
    const ids = query.get(verb)?.split(",");
    if (ids !== undefined) settlement[verb] = ids;
  }
  const afterMs = durationIn(query, "delay", 0);
  const leaseMs = durationIn(query, "lease", 1);
  const [reason, failures] = [query.get("reason"), query.get("failures")];
  if (afterMs !== undefined) settlement.afterMs = afterMs;
  if (leaseMs !== undefined) settlement.leaseMs = leaseMs;
  if (reason !== undefined) settlement.reason = reason;
  if (failures !== undefined) settlement.failures = failures;
  authorize(request, needsOf(consumerOperations.settle, [settlement], log));
  // The body is read only if the URL names no job.
  if (countIn(settlement) === 0) Object.assign(settlement, await settlementIn(request));
  const { lost, position } = await service.log(log).consumer(name).settle(settlement);
  if (lost.length < countIn(settlement)) return envelope("json", 200, { lost, position });
  // No job was settled, which a script that checks only the status has to see.
  return problemReply(
    new CarillonError(
      "check-failed",
      `Cannot settle ${lost.join(", ")}: ${whyLost}`,
      { facts: { lost, position } },
    ),
  );
}

function countIn(settlement: Settlement): number {
  return verbs.reduce((sum, verb) => sum + (settlement[verb]?.length ?? 0), 0);
}

/** The jobs, and the reason, in a body. */
async function settlementIn(request: Request): Promise<Settlement> {
  const body = await readObject(request, [...verbs, "reason"], settlementBytesMax);
  const settlement: Mutable<Settlement> = {};
  for (const verb of verbs) if (body.part(verb) !== undefined) settlement[verb] = body.texts(verb, jobsMax);
  const reason = body.text("reason");
  if (reason !== undefined) settlement.reason = reason;
  return settlement;
}

async function seek({ limits, request, query, service }: RouteCall): Promise<Reply> {
  const { log, name } = namesIn(request);
  const options = writeOptions(request, query, limits);
  const from = fromParameter(query);
  if (from === undefined) {
    throw badRequest(
      "Cannot seek without an offset: specify ?from=OFFSET, or ?from=tail-0 for new records",
      { parameter: "from" },
    );
  }
  authorize(request, needsOf(consumerOperations.seek, [], log));
  const body = await readObject(request, ["unfinished", "delays"], offsetsBytesMax);
  const open = { unfinished: body.wholeNumbers("unfinished"), delays: delaysIn(body) };
  return envelope("json", 200, {
    ...await service.log(log).consumer(name).seek(from, { ...open, ...options }),
  });
}

async function delay({ limits, request, query, service }: RouteCall): Promise<Reply> {
  const log = nameOfPath(request.url);
  const options = writeOptions(request, query, limits);
  authorize(request, needsOf(logOperations.delay, [], log));
  const body = await readObject(request, ["delays"], offsetsBytesMax);
  return envelope("json", 200, await service.log(log).delay(delaysIn(body), options));
}

/** Empty if the field is absent. */
function delaysIn(body: JsonObject): Delay[] {
  const list = body.part("delays");
  if (list === undefined) return [];
  const refuse = (): never => refuseField("delays", 'a list of objects with "offset" and "untilMs"');
  if (!isArray(body.json, list)) return refuse();
  return Array.from(spansOf(body.json, list), (part) => {
    const delay = new JsonObject(body.json, part, ["offset", "untilMs"], "a delay");
    return {
      offset: delay.wholeNumber("offset") ?? refuse(),
      untilMs: delay.wholeNumber("untilMs") ?? refuse(),
    };
  });
}

function durationIn(query: Query, name: string, leastMs: number): number | undefined {
  const text = query.get(name);
  return text === undefined ? undefined : duration(text, name, leastMs, msMax);
}
