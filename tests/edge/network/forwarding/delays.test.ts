/** `[dev] delays` applies to the channels between nodes, with every driver. */
import { runtime } from "#runtime";
import { expect, test } from "bun:test";
import { linkedPair } from "../../../harness/linked_pair.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";

onVirtualTime();

const delayMs = 40;

for (const driver of ["h2", "udp"] as const) {
  test(`with the driver ${driver}, a request and its response are each delayed`, async () => {
    const now = (): number => runtime.clock.now().mono;
    const pair = await linkedPair(runtime, driver, () => Response.json(now()), delayMs);
    try {
      // The first request also opens the channel.
      await (await pair.send("/")).json();
      const sentAt = now();
      const servedAt: number = await (await pair.send("/")).json();
      expect(servedAt - sentAt).toBeGreaterThanOrEqual(delayMs);
      expect(now() - servedAt).toBeGreaterThanOrEqual(delayMs);
    } finally {
      await pair.close();
    }
  });
}
