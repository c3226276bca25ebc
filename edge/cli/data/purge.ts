/** carillon kv purge and log purge: erase deleted and replaced values. */
import type { Purged, PurgingKv } from "../../../services/api.ts";
import { parseLogName } from "../../../services/log/names.ts";
import { reportErasure } from "./erasure.ts";
import type { Connected } from "./on_node.ts";
import { rangeOf } from "./revert.ts";

export async function purge(connected: Connected): Promise<void> {
  const { call, kv, options: { timeoutMs } } = connected;
  const [key] = call.operands;
  if (key !== undefined && /[/*]$/.test(key) && !call.on("insist")) {
    call.fail(
      `${
        JSON.stringify(key)
      } names only one key, so nothing was purged. Use --prefix for all keys below it, or --insist for that key`,
    );
  }
  const result = await (kv as PurgingKv).purge(rangeOf(call), {
    ...timeoutMs !== undefined && { timeoutMs },
    insist: call.on("insist"),
  });
  await report(connected, result);
}

export async function purgeLog(connected: Connected): Promise<void> {
  const { kv, operands: [name], options: { timeoutMs }, output } = connected;
  const result = await (kv as PurgingKv).purge(
    { key: parseLogName(name) },
    timeoutMs === undefined ? {} : { timeoutMs },
  );
  await output.note(`This has also purged the old values of the key ${JSON.stringify(name)}, if it had any`);
  await report(connected, result);
}

async function report({ call, carillon, output }: Connected, result: Purged): Promise<void> {
  await output.result(
    result,
    output.human
      ? `purged the old values up to ${result.position} in ${result.groups.join(", ")}`
      : result.position,
  );
  if (result.unconfirmed !== undefined) {
    await output.note(
      `warning: these nodes have not confirmed the purge, and may serve the old values until they catch up: ${
        result.unconfirmed.join(", ")
      }`,
    );
  }
  await output.note(
    "The nodes erase the old values from their files within 30 minutes. Backups still have them",
  );
  await reportErasure(call, carillon, result.erasure);
}
