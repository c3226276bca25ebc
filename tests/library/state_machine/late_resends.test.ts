/** A replica's requests are safe to repeat, so it outlasts a resend that its group has refused. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { start } from "../../../core/position.ts";
import { globalPlatform } from "../../../edge/requests/platform.ts";
import { type Context, persistently } from "../../../edge/state_machine/context.ts";
import { mayBeEvicted } from "../../../services/machines/idempotency/horizon.ts";
import { failure } from "../../harness/failure.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

test("a replica repeats a write whose resend was too late, but not a read of lost history", async () => {
  const context = { platform: globalPlatform, signal: new AbortController().signal } as Context;
  const errors = [mayBeEvicted("once", start, 0), new CarillonError("compacted", "Cannot read")];
  const error = await failure(persistently(context, () => Promise.reject(errors.shift())));
  expect([error.message, errors]).toEqual(["Cannot read", []]);
});
