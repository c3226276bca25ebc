/** Opens a stream once the node knows its cluster; see call/gate.ts. */
import type { Context } from "../call/context.ts";
import type { Gate } from "../call/gate.ts";
import { Feed } from "./feed.ts";

/** While the gate is closed, the errors of `open` end the stream instead of being thrown. */
export function gated<T>(
  { feeds }: Context,
  gate: Gate,
  signal: AbortSignal | undefined,
  open: () => Feed<T>,
): Feed<T> {
  if (gate.isOpen) return open();
  let inner: Feed<T> | null = null;
  let item: T | null = null;
  let isReading = false;
  const onRead = (result: IteratorResult<T, undefined>): void => {
    [item, isReading] = [result.value ?? null, false];
    if (result.done) void feed.return();
    else feed.wake();
  };
  const take = (): T | null => {
    if (inner === null || isReading) return null;
    const taken = item ?? inner.poll();
    item = null;
    isReading = taken === null;
    if (isReading) inner.next().then(onRead, (error: unknown) => feed.fail(error));
    return taken;
  };
  const cancel = gate.passStream(() => {
    feed.guard(() => void (inner = open()))();
    feed.wake();
  });
  const stop = (): void => {
    cancel();
    void inner?.return();
  };
  const feed: Feed<T> = new Feed({ take, stop }, feeds, signal);
  feed.isDrained = () => item === null && inner?.isDrained() === true;
  return feed;
}
