/** Forwarding over the link, part by part: starting and stopping, and malformed frames. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { DecodeError } from "../../../../edge/codec/bytes.ts";
import { frame, headFrame, kinds } from "../../../../edge/network/forwarding/frames.ts";
import { PeerRequests } from "../../../../edge/network/forwarding/peer_requests.ts";
import type { Link } from "../../../../edge/network/link/link.ts";
import { neverSent } from "../../../../edge/requests/failure.ts";
import type { Outgoing } from "../../../../edge/requests/send.ts";
import type { Clock } from "../../../../edge/runtime.ts";
import { joined } from "../../../../edge/util/text.ts";
import { linkedPair } from "../../../harness/linked_pair.ts";
import { until } from "../../../harness/until.ts";

const get: Outgoing = { method: "GET", headers: {}, signal: new AbortController().signal };

function failure(result: Promise<unknown>): Promise<unknown> {
  return result.then(() => "no error", (error: Error) => [error.message, neverSent(error)]);
}

test("a node that is starting refuses requests, which were then not executed", async () => {
  const pair = await linkedPair(runtime, "h2", null);
  expect(await failure(pair.send("/"))).toEqual(["it is still starting", true]);
  await pair.close();
});

test("a node that is stopping delivers its responses, and is sent no further requests", async () => {
  const slow = Promise.withResolvers<Response>();
  let hasArrived = false;
  const pair = await linkedPair(runtime, "h2", ({ method }) => {
    hasArrived ||= method === "PUT";
    return method === "PUT" ? slow.promise : new Response(null, { status: 204 });
  });
  const write = pair.send("/", { method: "PUT" });
  await until("the write has arrived", () => hasArrived);
  const stopped = pair.b.requests.finish(45_000).then(() => pair.b.link.close());
  await until("a has been told", async () => await failure(pair.send("/")) !== "no error");
  expect(await failure(pair.send("/"))).toEqual(["it is stopping", true]);
  slow.resolve(new Response("applied"));
  await stopped;
  expect(await (await write).text()).toBe("applied");
  await pair.close();
});

/** One end of a channel whose peer is played by the test. */
function scripted(hasRoom = true, clock: Clock = runtime.clock) {
  const written: Uint8Array[] = [];
  const channel = { write: (bytes: Uint8Array) => written.push(bytes) > 0 && hasRoom, close: () => {} };
  const link = { channelTo: () => channel } as unknown as Link;
  const requests = new PeerRequests({ clock, link: () => link, isSuspected: () => false });
  return { written, requests, peer: requests.onChannel(channel) };
}

test("of the requests on a broken channel, only those that were written have an unknown outcome", async () => {
  const { written, requests, peer } = scripted(false);
  const first = failure(requests.send(2, "/", get));
  await until("it is written", () => written.length === 1);
  const second = failure(requests.send(2, "/", get));
  peer.onClose();
  expect([await first, await second]).toEqual([["the link to it broke", false], [
    "the link to it broke",
    true,
  ]]);
});

test("large responses that get no credit are aborted when they hold too much memory", async () => {
  let mono = 0;
  const clock = { ...runtime.clock, now: () => ({ ...runtime.clock.now(), mono }) };
  const { written, requests, peer } = scripted(true, clock);
  const large = new Uint8Array(50 << 20);
  const signals: AbortSignal[] = [];
  requests.serveWith(({ signal }) => {
    signals.push(signal);
    return new Response(new ReadableStream({ start: (controller) => controller.enqueue(large) }));
  });
  for (const id of [1, 2, 3]) {
    peer.onBytes(headFrame(kinds.request, id, ["GET", "/", {}]));
    await until("its window is used", () => joined(written).byteLength > id * (64 << 10));
    mono += 2_000;
  }
  expect(signals.map(({ aborted }) => aborted)).toEqual([true, false, false]);
  peer.onClose();
});

test("malformed frames are decoding errors, which close the channel", () => {
  const head = headFrame(kinds.head, 1, [200, {}]);
  const cases: readonly (readonly Uint8Array[])[] = [
    [Uint8Array.of(1, 0, 0, 0, kinds.end)],
    [frame(99, 1)],
    [frame(kinds.data, 1, new Uint8Array(1))],
    [frame(kinds.request, 1, Uint8Array.of(9, 0, 0, 0, 1))],
    [headFrame(kinds.request, 1, ["GET", "@other.example/", {}])],
    [headFrame(kinds.response, 1, [7, {}])],
    [head, head],
    [head, frame(kinds.data, 1, new Uint8Array((64 << 10) + 1))],
  ];
  for (const frames of cases) {
    const { requests, peer } = scripted();
    void failure(requests.send(2, "/", get));
    expect(() => frames.forEach((bytes) => peer.onBytes(bytes))).toThrow(DecodeError);
    peer.onClose();
  }
});
