/** Spreads a walk over many logs across ticks of the event loop. */
import type { Context } from "../context.ts";

/** A few milliseconds of work. */
export const logsPerStep = 1_500;

/** Yields the items in pages, one in each tick. `weigh`: how many logs an item counts as. */
export async function* stepwise<T>(
  context: Pick<Context, "after">,
  items: Iterable<T>,
  weigh: (item: T) => number = () => 1,
): AsyncGenerator<readonly T[], void> {
  let [page, weight]: [T[], number] = [[], 0];
  for (const item of items) {
    page.push(item);
    if ((weight += weigh(item)) < logsPerStep) continue;
    yield page;
    [page, weight] = [[], 0];
    await nextTick(context);
  }
  if (page.length > 0) yield page;
}

export function nextTick({ after }: Pick<Context, "after">): Promise<void> {
  return new Promise((resolve) => void after(0, resolve));
}
