/**
 * An interval tree: finds the ranges that overlap a given one, among many that come and go and may overlap each other. It is a
 * treap ordered by `from`, in which each node knows the greatest end below it.
 */
import type { KeyRange } from "./keys.ts";

/** A range in an index. */
export interface Indexed<Range> {
  readonly range: Range;
  /** Its place in `list`. */
  readonly order: number;
}

interface Node<Range> extends Indexed<Range> {
  readonly priority: number;
  left: Node<Range> | null;
  right: Node<Range> | null;
  reach: string;
}

/** Follows every binary string. */
const noEnd = "\u0100";

export class RangeIndex<Range extends KeyRange> {
  /** The estimated memory of the ranges, with the lists and the encoded form that their owners keep. */
  heldBytes = 0;
  #root: Node<Range> | null = null;
  #size = 0;
  #added = 0;

  get size(): number {
    return this.#size;
  }

  /** `order`: that of a removed range of which this is a piece. */
  add(range: Range, order: number = this.#added): Indexed<Range> {
    const priority = scrambled(++this.#added);
    const node = { range, order, priority, left: null, right: null, reach: range.to ?? noEnd };
    this.#root = inserted(this.#root, node);
    this.#size++;
    this.heldBytes += bytesOf(range);
    return node;
  }

  /** It must be in the index. */
  remove(indexed: Indexed<Range>): void {
    this.#root = removed(this.#root!, indexed);
    this.#size--;
    this.heldBytes -= bytesOf(indexed.range);
  }

  /** Whether a range contains the key. */
  has(key: string): boolean {
    for (let node = this.#root; node !== null;) {
      const { left, range: { from, to } } = node;
      if (key < from) node = left;
      else if (to === null || key < to || left !== null && key < left.reach) return true;
      else node = node.right;
    }
    return false;
  }

  /** The lowest of the ranges that overlap `range` and pass the test. */
  find(
    { from, to }: KeyRange,
    test: (indexed: Indexed<Range>) => boolean = () => true,
  ): Indexed<Range> | undefined {
    return search(this.#root, from, to ?? noEnd, test);
  }

  /** In key order. */
  overlapping(range: KeyRange): Indexed<Range>[] {
    const found: Indexed<Range>[] = [];
    this.find(range, (indexed) => found.push(indexed) === 0);
    return found;
  }

  /** All ranges, in the order in which they were added. */
  list(): Range[] {
    const all: Indexed<Range>[] = [];
    const collect = (node: Node<Range> | null): void => {
      if (node === null) return;
      collect(node.left);
      all.push(node);
      collect(node.right);
    };
    collect(this.#root);
    return all.sort((a, b) => a.order - b.order).map(({ range }) => range);
  }
}

function bytesOf({ from, to }: KeyRange): number {
  return 500 + 3 * (from.length + (to?.length ?? 0));
}

function search<Range extends KeyRange>(
  node: Node<Range> | null,
  from: string,
  to: string,
  test: (indexed: Indexed<Range>) => boolean,
): Node<Range> | undefined {
  for (; node !== null && from < node.reach; node = node.right) {
    const found = search(node.left, from, to, test);
    if (found !== undefined || node.range.from >= to) return found;
    if (from < (node.range.to ?? noEnd) && test(node)) return node;
  }
  return undefined;
}

function inserted<Range extends KeyRange>(root: Node<Range> | null, node: Node<Range>): Node<Range> {
  if (root === null) return node;
  if (precedes(node, root)) {
    const child = root.left = inserted(root.left, node);
    if (child.priority <= root.priority) return reaching(root, node);
    root.left = child.right;
    child.right = updated(root);
    return updated(child);
  }
  const child = root.right = inserted(root.right, node);
  if (child.priority <= root.priority) return reaching(root, node);
  root.right = child.left;
  child.left = updated(root);
  return updated(child);
}

/** Cheaper than `updated`, if only one node has been added below. */
function reaching<Range extends KeyRange>(root: Node<Range>, { range }: Node<Range>): Node<Range> {
  const end = range.to ?? noEnd;
  if (end > root.reach) root.reach = end;
  return root;
}

function removed<Range extends KeyRange>(root: Node<Range>, node: Indexed<Range>): Node<Range> | null {
  if (root === node) return joined(root.left, root.right);
  if (precedes(node, root)) root.left = removed(root.left!, node);
  else root.right = removed(root.right!, node);
  return updated(root);
}

function joined<Range extends KeyRange>(
  left: Node<Range> | null,
  right: Node<Range> | null,
): Node<Range> | null {
  if (left === null || right === null) return left ?? right;
  if (left.priority > right.priority) {
    left.right = joined(left.right, right);
    return updated(left);
  }
  right.left = joined(left, right.left);
  return updated(right);
}

function updated<Range extends KeyRange>(node: Node<Range>): Node<Range> {
  const { left, right } = node;
  node.reach = node.range.to ?? noEnd;
  if (left !== null && left.reach > node.reach) node.reach = left.reach;
  if (right !== null && right.reach > node.reach) node.reach = right.reach;
  return node;
}

function precedes(a: Indexed<KeyRange>, b: Indexed<KeyRange>): boolean {
  return a.range.from === b.range.from ? a.order < b.order : a.range.from < b.range.from;
}

/** Stands in for a random number. No result depends on the shape of the tree. */
function scrambled(count: number): number {
  const mixed = Math.imul(count ^ count >>> 16, 0x45d9f3b);
  return Math.imul(mixed ^ mixed >>> 16, 0x45d9f3b) >>> 2;
}
