/**
 * The pieces of endless streams. These are no generators, because V8 keeps the last item of a suspended generator alive. Every
 * stream would then hold a copy of a large value that its room does not count.
 */

type Result = IteratorResult<Uint8Array>;

const done: Result = { done: true, value: undefined };

/** Encodes items until `isDone`. `onEnd` is called once, however the stream ends. */
export function encodedPieces<T>(
  items: AsyncIterable<T>,
  encode: (item: T) => Uint8Array,
  isDone: () => boolean,
  onEnd: () => void = () => {},
): AsyncIterableIterator<Uint8Array> {
  const iterator = items[Symbol.asyncIterator]();
  let hasEnded = false;
  const end = async (): Promise<Result> => {
    if (hasEnded) return done;
    hasEnded = true;
    onEnd();
    await iterator.return?.();
    return done;
  };
  return {
    async next(): Promise<Result> {
      if (hasEnded || isDone()) return await end();
      try {
        const result = await iterator.next();
        return result.done ? await end() : { done: false, value: encode(result.value) };
      } catch (error) {
        await end();
        throw error;
      }
    },
    return: end,
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}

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
