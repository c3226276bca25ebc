/** What happens to the name of a consumer after `forget`. */
import { describe, expect, test } from "bun:test";
import { failure } from "../../harness/failure.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { startQueue } from "./job_kit.ts";

onVirtualTime();

const refusal = { code: "not-found", facts: { log: "jobs", consumer: "w" } };

describe.each([["embedded", "eu1"], ["embedded", "us1"], ["client", "eu1"]] as const)(
  "%s at %s",
  (front, node) => {
    test("a take with mustExist does not create its consumer", async () => {
      await using queue = await startQueue(front, node);
      const { log, consumer, take } = queue;
      await log.append("a");
      expect(await take({ mustExist: true })).toHaveLength(1);
      await consumer.forget();
      for (const waitOnly of [false, true]) {
        expect(await failure(take({ mustExist: true, waitOnly }))).toMatchObject({
          ...refusal,
          outcome: "none",
        });
      }
      expect(await log.consumers()).toEqual([]);
    });

    test.each([false, true])(
      "forget ends a long poll of an empty log; with a signal: %p",
      async (hasSignal) => {
        await using queue = await startQueue(front, node);
        const { log, consumer, take, cluster } = queue;
        const polling = failure(
          take({ waitMs: 20_000, ...hasSignal && { signal: new AbortController().signal } }),
        );
        await cluster.sleep(1_000);
        await consumer.forget();
        expect(await cluster.time(() => polling)).toBeLessThan(1_000);
        expect(await polling).toMatchObject(refusal);
        expect(await log.consumers()).toEqual([]);
      },
    );
  },
);
