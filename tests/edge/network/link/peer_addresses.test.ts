/** Which of a peer's addresses a node dials. */
import { expect, test } from "bun:test";
import { PeerAddresses, reviewMs } from "../../../../edge/network/link/peer_addresses.ts";

function start(...candidates: string[]) {
  const addresses = new PeerAddresses();
  addresses.set(2, candidates, false);
  const after = (ms: number, isConnected = false) => {
    for (let at = 0; at < ms; at += reviewMs) addresses.review(2, isConnected);
    return addresses.of(2);
  };
  return { addresses, after };
}

test("the file's address comes first, and then both in turn", () => {
  const { after } = start("file", "stored");
  expect([after(1_500), after(500), after(2_000), after(60_000, true)])
    .toEqual(["file", "stored", "file", "file"]);
});

test("an address that works is kept, also through an outage", () => {
  const { after } = start("file", "private");
  after(500, true);
  expect([after(29_500), after(500), after(2_000)]).toEqual(["file", "private", "file"]);
});

test("an address that is announced while the old connection seems open is tried soon after that closes", () => {
  const { addresses, after } = start("file");
  addresses.set(2, ["file", "new"], true);
  expect([after(60_000, true), after(2_000)]).toEqual(["file", "new"]);
});

test("attempts get longer, for a handshake that takes more than two seconds", () => {
  const { after } = start("file", "stored");
  expect([after(4_000), after(3_500), after(500), after(3_500)]).toEqual([
    "file",
    "file",
    "stored",
    "stored",
  ]);
});

test("a peer that has moved is dialled at its new address immediately", () => {
  const { addresses, after } = start("file");
  after(500, true);
  addresses.set(2, ["file", "new"], false);
  expect(after(0)).toBe("new");
});
