/** Merges ascending sequences of strings lazily, and yields each string once. */
export function* sortedUnion(sources: readonly Iterable<string>[]): Generator<string, void> {
  const iterators = sources.map((source) => source[Symbol.iterator]());
  const heads = iterators.map((iterator): string | undefined => iterator.next().value);
  for (;;) {
    let least: string | undefined;
    for (const head of heads) if (head !== undefined && (least === undefined || head < least)) least = head;
    if (least === undefined) return;
    yield least;
    for (let at = 0; at < heads.length; at++) {
      if (heads[at] === least) heads[at] = iterators[at]!.next().value;
    }
  }
}
