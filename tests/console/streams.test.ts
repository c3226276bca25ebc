/** How the page reads streams, from a server that does what real nodes do rarely. */
import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import { follow, type Source } from "../../edge/console/api/follow.ts";
import { readLines } from "../../edge/console/api/lines.ts";
import { elapse, until } from "../harness/until.ts";
import { type Server, startServer } from "../harness/server.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

/** What a browser has in addition. */
const browser = { sessionStorage: { getItem: () => null }, location: { host: "here" } };

interface Answer {
  /** Sent immediately, and again after each period if there is one. */
  readonly text: string;
  readonly everyMs?: number;
}

const answers = new Map<string, Answer>();
const utf8 = new TextEncoder();
let open = 0;

function respond({ url }: Request): Response {
  const { text, everyMs } = answers.get(new URL(url).pathname)!;
  let timer: ReturnType<typeof setInterval> | undefined;
  const body = new ReadableStream<Uint8Array>({
    start(controller): void {
      open++;
      const send = (): void => controller.enqueue(utf8.encode(text));
      send();
      if (everyMs !== undefined) timer = setInterval(send, everyMs);
    },
    cancel(): void {
      open--;
      clearInterval(timer);
    },
  });
  return new Response(body);
}

let server: Server;
const urlOf = (path: string): string => server.url + path;

beforeAll(async () => {
  server = await startServer(respond);
  for (const [name, value] of Object.entries(browser)) {
    Object.defineProperty(globalThis, name, { value, configurable: true });
  }
});

afterAll(async () => {
  for (const name of Object.keys(browser)) Reflect.deleteProperty(globalThis, name);
  await server[Symbol.asyncDispose]();
});

test("an idle timeout ends a stream with a problem, and closes its connection", async () => {
  answers.set("/silent", { text: `{"one":1}\n` });
  const lines: unknown[] = [];
  const reading = readLines(urlOf("/silent"), (some) => lines.push(...some), { silenceMs: 1_000 });
  await expect(reading).rejects.toThrow("No response from here");
  expect(lines).toEqual([{ one: 1 }]);
  await until("all streams are closed", () => open === 0);
});

test("empty lines keep a stream alive, and a problem ends it", async () => {
  answers.set("/beats", { text: "\n", everyMs: 50 });
  const stop = new AbortController();
  const reading = readLines(urlOf("/beats"), () => {}, { silenceMs: 1_000, signal: stop.signal });
  const aborting = elapse(1_500, "longer than the idle timeout").then(() => stop.abort());
  await expect(reading).rejects.toThrow("abort");
  await aborting;

  answers.set("/fails", {
    text: `{"outcome":"none","status":503,"code":"closed","detail":"It is closed"}\n`,
  });
  await expect(readLines(urlOf("/fails"), () => {}, {})).rejects.toThrow("It is closed");
  await until("all streams are closed", () => open === 0);
});

test("more sources than connections are all read, however much is written", async () => {
  const read = new Map<string, number>();
  const sources = ["a", "b", "c", "d", "e"].map((node): Source<unknown> => {
    answers.set(`/${node}`, { text: `{"from":"${node}"}\n`, everyMs: 20 });
    return {
      node,
      path: () => urlOf(`/${node}`),
      onLines: (lines) => void read.set(node, (read.get(node) ?? 0) + lines.length),
      onProblem: () => {},
    };
  });
  const stop = new AbortController();
  // The server notices the end of a stream only after a while.
  const ends: AbortSignal[] = [];
  let most = 0;
  const { fetch } = globalThis;
  using _ = spyOn(globalThis, "fetch").mockImplementation(
    ((url: string, asked: RequestInit) => {
      ends.push(asked.signal!);
      most = Math.max(most, ends.filter(({ aborted }) => !aborted).length);
      return fetch(url, asked);
    }) as typeof fetch,
  );
  follow(sources, 2, stop.signal);
  await until("all sources are read", () => read.size === 5);
  stop.abort();
  await until("all streams are closed", () => open === 0);
  expect(most).toBe(2);
});
