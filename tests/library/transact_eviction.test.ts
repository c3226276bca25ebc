/** The client repeats a commit whose idempotency record has been evicted meanwhile. */
import { expect, test } from "bun:test";
import { sendBy } from "../../edge/requests/send.ts";
import { open } from "../../mod.ts";
import { expectedFailure } from "../harness/expected_failure.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { started } from "../services/revert/kit.ts";

onVirtualTime();

test(
  "transact applies its writes once if its response is lost while others fill the idempotency table",
  expectedFailure("transact-applies-twice", /Expected: "1"\s+Received: "2"/, async () => {
    const idempotencyKeys = 4;
    await using cluster = await started(1, { serviceLimits: { idempotencyKeys } });
    const { kv } = cluster.node("n1");
    let isLost = false;
    const send = sendBy(async (url, outgoing) => {
      const response = await fetch(url, outgoing as RequestInit);
      if (isLost || await kv.get("paid") === null) return response;
      isLost = true;
      await response.bytes();
      for (let key = 0; key <= idempotencyKeys; key++) {
        await kv.put("other", "", { idempotencyKey: `${key}` });
      }
      throw new Error("The response was lost");
    });
    await using client = await open(cluster.url("n1"), { send });
    await client.transact((tx) => tx.increment("paid", 1))
      .catch((error) => expect(error).toMatchObject({ outcome: "unknown" }));
    expect((await kv.get("paid"))?.text()).toBe("1");
  }),
);
