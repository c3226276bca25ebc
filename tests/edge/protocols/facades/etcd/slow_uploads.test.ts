/** A call without a deadline whose request takes longer than the default timeout. */
import { expect } from "bun:test";
import { runtime } from "#runtime";
import { openNode } from "../../../../../edge/node/open.ts";
import { frame } from "../../../../../edge/protocols/facades/etcd/grpc.ts";
import { PutRequest, PutResponse } from "../../../../../edge/protocols/facades/etcd/messages.ts";
import { slow } from "../../../../harness/slow.ts";
import { elapse } from "../../../../harness/until.ts";
import { anyPort, bytes, Client } from "./kit.ts";

slow.test("it succeeds while its bytes keep arriving, and one that has stalled ends", async () => {
  await using node = await openNode({ etcd: anyPort }, runtime, { serviceLimits: { timeoutMs: 2_000 } });
  using client = new Client(node.etcdUrl), other = new Client(node.etcdUrl);
  const [slow, stalled] = [client, other].map((one) => one.open("KV/Put", [PutRequest, PutResponse]));
  const message = frame(PutRequest, { key: bytes("k"), value: bytes("v") });
  stalled!.raw.write(message.subarray(0, 1));
  for (const byte of message) {
    await elapse(250, "the line is slow");
    slow!.raw.write(Uint8Array.of(byte));
  }
  slow!.raw.end();
  expect([await slow!.status, await stalled!.status]).toEqual(["0", expect.stringContaining("timed out")]);
});
