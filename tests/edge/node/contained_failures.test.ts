/** A failure in a request's own callback fails that request. A failure in a state machine stops the node. */
import { afterEach, expect, spyOn, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { streamFor } from "../../../edge/protocols/http/streams/streams.ts";
import { open } from "../../../edge/open.ts";
import { History } from "../../../services/machines/kv/history.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { Replica } from "../../../services/replica/replica.ts";
import { DataFiles } from "../../../services/machines/store/data_files.ts";
import type { ServerContext } from "../../../edge/protocols/http/context.ts";

const spies: { mockRestore(): void }[] = [];
const restore = (): void => spies.splice(0).forEach((spy) => spy.mockRestore());
afterEach(restore);

function injected(): never {
  throw new Error("injected");
}

async function start() {
  const crashes: Error[] = [];
  const notices: string[] = [];
  const node = await open({
    onCrash: (error) => crashes.push(error),
    onNotice: (text) => notices.push(text),
  });
  const survives = async (): Promise<void> => {
    restore();
    await node.kv.put("alive", "yes");
    expect([(await node.kv.get("alive"))?.text(), crashes]).toEqual(["yes", []]);
  };
  return { node, crashes, notices, survives, [Symbol.asyncDispose]: () => node.close() };
}

test.each(["its own merge", "a shared merge"])(
  "a stream that fails on a delivery from %s ends alone",
  async (kind) => {
    await using made = await start();
    const { node } = made;
    const { position } = await node.multicast(["main"], "first");
    const { slice } = Reader.prototype;
    const isOwn = kind === "its own merge";
    const streams = [0, 1].map(() =>
      node.deliveries(["main"], isOwn ? { after: "start" } : { after: position })[Symbol.asyncIterator]()
    );
    if (!isOwn) {
      for (const stream of streams) {
        expect((await stream.next()).value).toMatchObject({
          kind: "caught-up",
        });
      }
    }
    spies.push(
      spyOn(Reader.prototype, "slice").mockImplementation(function (this: Reader, length: number) {
        return /deliveries\.ts/.test(new Error().stack!) ? injected() : slice.call(this, length);
      }),
    );
    const ends = streams.map((stream) =>
      stream.next().then(() => "goes on", (error: Error) => error.message)
    );
    await node.multicast(["main"], "second");
    expect(await Promise.all(ends)).toEqual(["injected", "injected"]);
    await made.survives();
    const again = node.deliveries(["main"], { after: position })[Symbol.asyncIterator]();
    expect((await again.next()).value.text()).toBe("second");
  },
);

test.each(["open", "seek"] as const)("a watch that fails in History.%s ends alone", async (method) => {
  await using made = await start();
  const { node } = made;
  const watch = node.kv.watch({ prefix: "" })[Symbol.asyncIterator]();
  if (method === "seek") await watch.next();
  spies.push(spyOn(History.prototype, method).mockImplementation(injected));
  const end = watch.next().then(() => "goes on", (error: Error) => error.message);
  await node.kv.put("a", "1");
  expect(await end).toBe("injected");
  await made.survives();
});

test("a confirmation or a cut that throws is logged, and the node continues", async () => {
  await using made = await start();
  const confirm = spyOn(Replica.prototype, "confirm");
  spies.push(confirm);
  await made.node.kv.get("a");
  const replica = confirm.mock.contexts.at(-1) as Replica;
  replica.confirm(replica.groups, injected);
  await new Promise<void>((missed) => replica.at(replica.applied, injected, missed));
  await made.survives();
  expect(made.notices.filter((text) => /the node continues: Error: injected/.test(text)).length).toBe(2);
});

/** Bun fails a test on an unhandled rejection, as it would end a process. */
const rejectionsSeen = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

test("reads that fail after their caller has given up leave no unhandled rejection", async () => {
  await using made = await start();
  const { node } = made;
  for (const key of ["a", "b"]) await node.kv.put(key, "1");
  spies.push(
    spyOn(DataFiles.prototype, "locate").mockReturnValue(false),
    spyOn(DataFiles.prototype, "read").mockImplementation(() =>
      Promise.reject(new CarillonError("corrupt", "Cannot read a value"))
    ),
  );
  await expect(node.txn().get("a").get("b").list("").commit()).rejects.toMatchObject({ code: "corrupt" });
  await expect(node.kv.get("a", { consistency: "local", signal: AbortSignal.abort() })).rejects.toThrow();
  await rejectionsSeen();
  await made.survives();
});

test("malformed read options leave no unhandled rejection", async () => {
  await using made = await start();
  const log = made.node.log("none");
  await expect(log.info({ consistency: "session", after: "x" })).rejects.toMatchObject({
    code: "bad-position",
  });
  await expect(log.info({ consistency: "x" as "local" })).rejects.toMatchObject({ code: "bad-request" });
  await rejectionsSeen();
});

test("cutting off a slow reader, which a timer does, works with a Host header that is no host", () => {
  const paths: string[] = [];
  const front = {
    access: { admission: {} },
    limits: {},
    options: { onCut: (path: string) => paths.push(path) },
  } as unknown as ServerContext;
  const request = Object.defineProperty(new Request("http://x/"), "url", {
    value: "http://[/v1/watch?prefix=",
  });
  streamFor(front, request).onCut!();
  expect(paths).toEqual(["/v1/watch"]);
});

test("a state machine that throws stops the node", async () => {
  await using made = await start();
  spies.push(spyOn(KvMachine.prototype, "apply").mockImplementation(injected));
  await expect(made.node.kv.put("a", "1")).rejects.toMatchObject({ code: "closed", outcome: "unknown" });
  expect(made.crashes.map(({ message }) => message)).toEqual(["injected"]);
});
