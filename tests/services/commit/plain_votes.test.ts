/** The binary form of votes carries what the general form does, or leaves the vote to it. */
import { expect, test } from "bun:test";
import { PeerCodec } from "../../../services/call/peers/codec.ts";
import { type Message, positionOf } from "../../../services/commit/notes.ts";
import { decodePlainVote, encodePlainVote } from "../../../services/commit/plain_votes.ts";

const stamp = 2 ** 50 + 7;
const position = positionOf(stamp, [1, 300]);
const codec = new PeerCodec([]);

function vote(result: object, others: object = {}): Message {
  return { kind: "vote", group: 1, stamp, isYes: true, reply: { position, result }, ...others };
}

const done = (...done: object[]): object => ({ kind: "done", done });

test.each([
  { kind: "sent" },
  done(),
  done(
    { kind: "put", number: 999 },
    { kind: "delete", number: 1, existed: true },
    { kind: "delete", number: 2, existed: false },
    { kind: "number", number: 3, value: -0.1 },
    { kind: "append", number: 4, offset: 2 ** 52 + 1 },
  ),
  {
    kind: "appended",
    parts: [{ first: 0, next: 3 }, { first: 2 ** 40, next: 2 ** 40 + 3 }],
    indices: [63, 1],
  },
])("a yes with the result %j is binary, and is refused if it is cut", (result) => {
  const bytes = encodePlainVote(vote(result))!;
  expect(decodePlainVote(bytes)).toEqual(vote(result));
  for (let end = 1; end < bytes.length; end++) {
    expect(() => decodePlainVote(bytes.subarray(0, end))).toThrow("malformed");
  }
});

test("a vote with anything else keeps the general form", () => {
  const sent = { kind: "sent" };
  const votes = [
    vote(done({ kind: "number", number: 0, value: 1, deadline: 5 })),
    vote(done({ kind: "erase", number: 0, deleted: 1 })),
    vote({ ...done(), unread: true }),
    vote(done(), { reads: { bytes: 0, entries: 0, bytesMax: 1 } }),
    vote({ kind: "appended", parts: [{ first: 0, next: 1 }] }),
    vote(sent, { isYes: false }),
    vote(sent, { reply: { position, result: sent, replayed: true } }),
    vote(sent, { stamp: stamp + 1 }),
  ];
  expect(votes.map(encodePlainVote)).toEqual(votes.map(() => null));
  expect(decodePlainVote(codec.encode(votes[0]))).toBeNull();
});
