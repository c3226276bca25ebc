/** carillon kv del, for a range of keys. */
import { refuseNeighbours } from "../../../services/call/arguments/neighbours.ts";
import { deleteInPages } from "../../../services/kv/deletion_pages.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import { parseErased } from "../../../services/machines/keys.ts";
import { Progress } from "../io/progress.ts";
import type { Connected } from "./on_node.ts";

export async function deleteRange({ call, kv, options, output }: Connected): Promise<void> {
  const { timeoutMs, ifVersion, idempotencyKey, ...bounds } = options;
  const timeout = timeoutMs === undefined ? {} : { timeoutMs };
  const everything = call.on("everything");
  if (everything === (Object.keys(bounds).length > 0)) {
    call.fail("specify either a KEY, a range (--prefix, --start, --end) or --everything");
  }
  if (ifVersion !== undefined || idempotencyKey !== undefined) {
    call.fail("--if-version and --idempotency-key apply only to a single key");
  }
  const [range, insist] = [everything ? { everything } : bounds, call.on("insist")];
  if (call.on("dry-run")) {
    parseErased(range, defaultServiceLimits);
    refuseNeighbours("delete these keys", range, { insist });
    const { count: found } = await kv.count(options);
    return await output.result({ found }, output.human ? `${found} keys would be deleted` : String(found));
  }
  let progress: Progress | undefined;
  const result = await deleteInPages(async (deleted) => {
    if (deleted > 0 && call.system.isTerminal("stderr")) {
      // A token that may delete need not have the right to count.
      progress ??= new Progress(call, await kv.count(options).then(({ count }) => deleted + count, () => 0));
      await progress.count("keys deleted", deleted);
    }
    return await kv.deleteRange(range, { ...timeout, insist, paged: true });
  }).finally(() => progress?.clear());
  await output.result(result, output.human ? `deleted ${result.deleted} keys` : String(result.deleted));
}
