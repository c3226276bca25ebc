/** Joins the stored part of a stream to its endless part. This is no generator, because V8 would keep its last piece alive. */

type Result = IteratorResult<Uint8Array>;

const done: Result = { done: true, value: undefined };

/** The pieces of `first`, and then those of `rest`, if it returns any. */
export function followedBy(
  first: AsyncIterator<Uint8Array>,
  rest: () => AsyncIterator<Uint8Array> | null,
): AsyncIterableIterator<Uint8Array> {
  let [current, isFirst] = [first, true];
  return {
    async next(): Promise<Result> {
      const result = await current.next();
      if (!result.done || !isFirst) return result;
      [current, isFirst] = [rest() ?? current, false];
      return await current.next();
    },
    return(): Promise<Result> {
      isFirst = false;
      return current.return?.() ?? Promise.resolve(done);
    },
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}
