/**
 * The demo's HTTP server: the page, and the routes that inject and repair failures. All other requests are forwarded
 * to a running node.
 */
import { runtime } from "#runtime";
import { CarillonError, factsWithoutReason, unknownAdvice } from "../../../core/errors.ts";
import type { ShownNode, WriteTimes } from "../../console/api/demo.ts";
import { pathOf } from "../../formats/path.ts";
import { badRequest } from "../../formats/problems.ts";
import { readBody } from "../../protocols/http/body.ts";
import { checkHostAndOrigin, hostNames } from "../../protocols/http/guard.ts";
import { defaultHttpLimits } from "../../protocols/http/limits.ts";
import { sendOnce } from "../../protocols/http/named_node.ts";
import { accepted, envelope, streamItem } from "../../protocols/http/negotiate.ts";
import { type Query, queryOf } from "../../protocols/http/params.ts";
import { problemReply, type Reply } from "../../protocols/http/reply.ts";
import { consoleResponse } from "../../protocols/http/routes/console.ts";
import { Readers } from "../../access/readers.ts";
import { streamReply } from "../../protocols/http/streams/streams.ts";
import { TimeSlices } from "../../protocols/http/streams/time_slices.ts";
import { neverSent } from "../../requests/failure.ts";
import type { Pass } from "../../requests/send.ts";
import type { Fetch } from "../../runtime.ts";
import type { Controls } from "./controls.ts";
import type { Messages } from "./messages.ts";
import type { Users } from "./users.ts";

interface Route {
  readonly method: "GET" | "POST";
  /** The query parameter that it needs. */
  readonly needs?: string;
  /** The error if that parameter is missing. */
  readonly missing?: string;
  readonly answer: (request: Request, name: string) => Reply | Promise<Reply>;
}

/** How long a request waits for the first node when the demo has just been started. */
const startWaitMs = 15_000;
const pollMs = 20;
const secondMs = 1_000;

const hosts = hostNames("127.0.0.1", { name: "localhost", http: "" });

/** `pass` forwards a request to a node. */
export function serveDemo(controls: Controls, users: Users, messages: Messages, pass: Pass): Fetch {
  const state = (): Reply => envelope("json", 200, { ...controls.state() });
  const times = (): Promise<WriteTimes["ms"]> => {
    messages.keepBusy();
    return users.times();
  };
  const routes: Readonly<Record<string, Route>> = {
    "/v1/demo": { method: "GET", answer: state },
    "/v1/demo/kill": {
      method: "POST",
      needs: "node",
      answer: (_, node) => controls.kill(node).then(state),
    },
    "/v1/demo/cut": {
      method: "POST",
      needs: "region",
      answer: (_, region) => controls.cut(region).then(state),
    },
    "/v1/demo/failover": {
      method: "POST",
      needs: "region",
      answer: async (_, region) => envelope("json", 200, { ...await controls.failOver(region) }),
    },
    "/v1/demo/transfer": {
      method: "POST",
      needs: "region",
      answer: async (_, region) => envelope("json", 200, { ...await controls.transfer(region) }),
    },
    "/v1/demo/repair": { method: "POST", answer: () => controls.repair().then(state) },
    "/v1/demo/write": {
      method: "POST",
      needs: "region",
      async answer(_, region) {
        controls.checkRegion(region);
        return envelope("json", 200, { ...await users.write(region) });
      },
    },
    "/v1/demo/times": { method: "GET", answer: (request) => timesOf(times, request) },
    "/v1/demo/messages": { method: "GET", answer: () => envelope("json", 200, { ...messages.board() }) },
    "/v1/demo/send": {
      method: "POST",
      needs: "groups",
      missing: "Cannot send a message to no group: choose at least one (in a URL, with ?groups=NAME,NAME)",
      async answer(request, names) {
        const groups = [...new Set(names.split(","))];
        for (const group of groups) controls.checkGroup(group);
        const text = new TextDecoder().decode(await readBody(request, defaultHttpLimits.valueBytesMax));
        return envelope("json", 200, { ...await messages.send(groups, text) });
      },
    },
  };
  return async (request) => {
    try {
      checkSender(request);
      const path = pathOf(request.url);
      const route = routes[path];
      if (route !== undefined) return responseOf(request, await replyOf(request, route));
      if (path.startsWith("/v1/demo/")) {
        throw new CarillonError(
          "not-found",
          `Cannot serve ${JSON.stringify(path.slice(0, 64))}: the demo has ${Object.keys(routes).join(", ")}`,
        );
      }
      // The page is the same at every node, and must be available before they are.
      if (path === "/" && ["GET", "HEAD"].includes(request.method)) return consoleResponse(request);
      return responseOf(request, await forwardToNode(controls, pass, request));
    } catch (error) {
      return responseOf(request, problemReply(asProblem(error, request)));
    }
  };
}

/** This server has no log, so the response must include the cause. */
function asProblem(error: unknown, { method }: Request): CarillonError {
  if (error instanceof CarillonError) return error;
  const message = error instanceof Error ? error.message : String(error);
  return new CarillonError(
    "internal",
    `Cannot serve this request: ${message}; GET /v1/demo shows the state of the demo`,
    {
      outcome: ["GET", "HEAD"].includes(method) ? "none" : "unknown",
      cause: error,
    },
  );
}

/** Applies the same checks as a node without an access token. Forwarded requests then count as the demo's own. */
function checkSender(request: Request): void {
  try {
    checkHostAndOrigin({ hosts }, request);
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    throw new CarillonError(
      "forbidden",
      "Cannot serve this request: the demo accepts only localhost and IP addresses as host, and only its own page as origin; " +
        `open http://localhost:${new URL(request.url).port}/ directly`,
      { facts: factsWithoutReason(error) },
    );
  }
}

async function replyOf(request: Request, { method, needs, missing, answer }: Route): Promise<Reply> {
  const sent = request.method === "HEAD" ? "GET" : request.method;
  if (sent !== method) {
    return problemReply(
      badRequest(`Cannot ${sent} here: this path accepts ${method}`, { allowed: [method] }),
      { allow: method },
      { status: 405, title: "Method not allowed" },
    );
  }
  const query: Query = queryOf(request.url, needs === undefined ? [] : [needs]);
  const name = needs === undefined ? "" : query.get(needs) ?? "";
  if (needs !== undefined && name === "") {
    throw badRequest(missing ?? `Cannot tell which ${needs} is meant: add ?${needs}=NAME`, {
      parameter: needs,
    });
  }
  return await answer(request, name);
}

/** Streams one line per second. Nothing is measured without a reader. */
async function timesOf(times: () => Promise<WriteTimes["ms"]>, request: Request): Promise<Reply> {
  const format = accepted(request.headers.get("accept"), ["ndjson", "sse", "cbor-seq"]);
  const headOnly = request.method === "HEAD";
  const measured = async (): Promise<Uint8Array> => {
    const at = new Date().toISOString();
    return streamItem(format, { at, ms: await times() }, "times", null);
  };
  let started = performance.now();
  // Measure before responding: a stream that has nothing to send yet would start with an empty line.
  const first = headOnly ? new Uint8Array(0) : await measured();
  return await streamReply({
    clock: runtime.clock,
    readers: new Readers(runtime.clock),
    slices: new TimeSlices(runtime.clock),
    format,
    heartbeatMs: defaultHttpLimits.heartbeatMs,
    stallMs: defaultHttpLimits.stallMs,
    signal: request.signal,
    headOnly,
    open: async function* (signal) {
      for (let line = first; !signal.aborted; line = await measured()) {
        yield line;
        const leftMs = Math.max(0, started + secondMs - performance.now());
        await new Promise((resolve) => setTimeout(resolve, leftMs));
        started = performance.now();
      }
    },
  });
}

/** Sends the request to the node that `?node=` names, or else to the first that is running. */
async function forwardToNode(controls: Controls, pass: Pass, request: Request): Promise<Reply | Response> {
  const name = new URL(request.url).searchParams.get("node");
  const nodes = controls.state().regions.flatMap((region) => region.nodes);
  const node = nodes.find((candidate) => candidate.name === name) ?? await firstRunning(controls);
  if (node === null) throw missing("no node is running");
  if (["killed", "frozen"].includes(node.state)) throw missing(`node ${node.name} is ${node.state}`);
  const lost = (cause: unknown): never => {
    if (["GET", "HEAD"].includes(request.method) || neverSent(cause)) {
      throw missing(`node ${node.name} does not respond`);
    }
    throw new CarillonError(
      "unreachable",
      `Cannot finish the write: the connection to node ${node.name} broke; ${unknownAdvice}`,
      { outcome: "unknown", retryable: true, cause },
    );
  };
  const send: Pass = (path, outgoing) => pass(node.url + path, outgoing).catch(lost);
  const { status, headers: given, body } = await sendOnce(runtime.clock, defaultHttpLimits, request, send);
  const headers = new Headers(given);
  for (const name of ["connection", "keep-alive", "transfer-encoding"]) headers.delete(name);
  headers.set("carillon-via", ["demo", ...headers.get("carillon-via")?.split(", ") ?? []].join(", "));
  const isStream = body !== null && !headers.has("content-length");
  return new Response(isStream ? breakingQuietly(body) : body, { status, headers });
}

/** A stream breaks whenever the demo kills or stops its node. Bun would print the reason, with a stack trace. */
function breakingQuietly(body: ReadableStream<Uint8Array>): ReadableStream<Uint8Array> {
  const reader = body.getReader();
  return new ReadableStream({
    async pull(controller): Promise<void> {
      const next = await reader.read().catch(() => null);
      if (next === null) controller.error();
      else if (next.done) controller.close();
      else controller.enqueue(next.value);
    },
    cancel: () => reader.cancel().catch(() => {}),
  }, { highWaterMark: 0 });
}

/** Waits for a running node while the demo is starting; null if there will be none. */
async function firstRunning(controls: Controls): Promise<ShownNode | null> {
  const until = performance.now() + startWaitMs;
  for (;;) {
    const nodes = controls.state().regions.flatMap((region) => region.nodes);
    const running = nodes.find(({ state }) => state === "running");
    if (running !== undefined) return running;
    if (!nodes.some(({ state }) => state === "starting") || performance.now() > until) return null;
    await new Promise((resolve) => setTimeout(resolve, pollMs));
  }
}

function missing(what: string): CarillonError {
  return new CarillonError(
    "unreachable",
    `Cannot forward this request: ${what}, so nothing was done; POST /v1/demo/repair brings all nodes back`,
    { retryable: true },
  );
}

function responseOf({ method }: Request, reply: Reply | Response): Response {
  if (reply instanceof Response) return reply;
  const { status, headers, body = null } = reply;
  const content = typeof body === "function" ? body(() => {}) : body as string | null;
  return new Response(method === "HEAD" ? null : content, {
    status,
    headers: { "cache-control": "no-store", "x-content-type-options": "nosniff", ...headers },
  });
}
