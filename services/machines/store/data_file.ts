/**
 * One data file: a replica's values and records as consecutive items. The active file grows in memory. Once full, it
 * is immutable and can be written to disk, after which its memory can be released.
 *
 *   item: head length u16 · head · body
 *   head: service u8, or a tag of metadata.ts · what the service needs to find the item again
 *
 * An item is live until it is freed. A live item is either part of the state, or retained: only a history needs it.
 */

/** The location of an item in memory. Valid until the next write. */
export interface Room {
  bytes: Uint8Array;
  at: number;
}

/** The metadata of a full file on disk. */
export interface StoredItems {
  /** 32 hexadecimal digits, a hash of the content: equal files have equal names at every node. */
  readonly id: string;
  /** Where each item ends, counted from the first. */
  readonly ends: Uint32Array;
  /** The checksum of each item. */
  readonly sums: Uint32Array;
}

/** Memory for items. An item never spans two chunks. */
interface Chunk {
  readonly bytes: Uint8Array;
  /** Where it begins, counted from the first item. */
  readonly base: number;
  used: number;
  /** The number of extracts reading these bytes. While there are any, the memory is not reused. */
  readers: number;
}

/** The items as they were at one moment. */
export interface Extract {
  readonly file: DataFile;
  readonly count: number;
  /** A bitmap of the items that were not part of the state, and one of those among them that were retained. */
  readonly dead: Uint8Array;
  readonly retained: Uint8Array;
  readonly size: (item: number) => number;
  /** Points `room` at an item. Requires an extract of the whole file. */
  readonly locate: (item: number, room: Room) => void;
  /** Ends all reading, so that the memory can be reused. */
  readonly close: () => void;
}

const firstChunkBytes = 16 << 10;
/** Fits a 1 MiB value with its key and type. Only chunks of this size are reused. */
const chunkBytesMax = (1 << 20) + (64 << 10);
const fewItems = 16;
/**
 * Memory released by files on disk, for reuse: touching new memory for the first time costs more than writing a
 * value.
 */
const spare: Uint8Array[] = [];
const spareMax = 16;

export class DataFile {
  /** The file's number in this process, which is part of its items' addresses. */
  readonly slot: number;
  /** Null until it has been written to the disk. */
  stored: StoredItems | null;
  /** A bitmap of the items that were dead when the file was sealed. They are not written to disk. */
  skipped: Uint8Array | null = null;
  /** Its replica no longer has it. */
  isDropped = false;
  /** While it is being compacted: the new address of each item, or −1. */
  copies: Float64Array | null = null;
  /** Null once it can only be read from the disk. */
  #chunks: Chunk[] | null;
  #ends: Uint32Array;
  #count: number;
  #dead: Uint8Array;
  #retained: Uint8Array;
  #metadata: Uint8Array;
  #live = 0;
  #skippedItems = 0;
  #bytes: number;

  /** `stored`: for a file that is already on disk. All its items are dead until `revive`. */
  constructor(slot: number, stored: StoredItems | null = null) {
    this.slot = slot;
    this.stored = stored;
    this.#chunks = stored === null ? [] : null;
    this.#ends = stored?.ends ?? new Uint32Array(fewItems);
    this.#count = stored?.ends.length ?? 0;
    this.#bytes = stored?.ends.at(-1) ?? 0;
    this.#dead = new Uint8Array(Math.ceil(this.#ends.length / 8));
    this.#retained = new Uint8Array(this.#dead.length);
    this.#metadata = new Uint8Array(this.#dead.length);
    for (let item = 0; item < this.#count; item++) if (this.size(item) === 0) this.#skippedItems++;
    this.#dead.fill(0xff, 0, this.#count >>> 3);
    if (this.#count % 8 > 0) this.#dead[this.#count >>> 3] = (1 << this.#count % 8) - 1;
  }

  get count(): number {
    return this.#count;
  }

  /** The size of the live items. */
  get liveBytes(): number {
    return this.#live;
  }

  /** Bytes that it takes on the disk; 0 until it is full. */
  get bytes(): number {
    return this.#bytes;
  }

  /** The number of items that only the table has, since they were dead when the file was sealed. */
  get skippedItems(): number {
    return this.#skippedItems;
  }

  /** A bitmap of the dead items. */
  get dead(): Uint8Array {
    return this.#dead.slice(0, Math.ceil(this.#count / 8));
  }

  get heldBytes(): number {
    const chunks = this.#chunks?.reduce((sum, { bytes }) => sum + bytes.byteLength, 0) ?? 0;
    return chunks + this.#ends.byteLength + 3 * this.#dead.byteLength + (this.stored?.sums.byteLength ?? 0);
  }

  get isInMemory(): boolean {
    return this.#chunks !== null;
  }

  start(item: number): number {
    return item === 0 ? 0 : this.#ends[item - 1]!;
  }

  size(item: number): number {
    return this.#ends[item]! - this.start(item);
  }

  isLive(item: number): boolean {
    return (this.#dead[item >>> 3]! & 1 << (item & 7)) === 0;
  }

  isRetained(item: number): boolean {
    return (this.#retained[item >>> 3]! & 1 << (item & 7)) !== 0;
  }

  isMetadata(item: number): boolean {
    return (this.#metadata[item >>> 3]! & 1 << (item & 7)) !== 0;
  }

  markMetadata(item: number): void {
    this.#metadata[item >>> 3]! |= 1 << (item & 7);
  }

  /** Whether any item is part of the state. */
  get hasState(): boolean {
    for (let item = 0; item < this.#count; item++) {
      if (this.isLive(item) && !this.isRetained(item)) return true;
    }
    return false;
  }

  /** Adds an item of undefined content, which the caller writes into `room`. Returns its number. */
  add(size: number, room: Room): number {
    const item = this.#count++;
    if (item === this.#ends.length) {
      this.#ends = longer(this.#ends, new Uint32Array(item * 2));
      this.#dead = longer(this.#dead, new Uint8Array(item / 4));
      this.#retained = longer(this.#retained, new Uint8Array(item / 4));
      this.#metadata = longer(this.#metadata, new Uint8Array(item / 4));
    }
    const chunk = this.#room(size);
    this.#ends[item] = this.start(item) + size;
    this.#live += size;
    room.bytes = chunk.bytes;
    room.at = chunk.used;
    chunk.used += size;
    return item;
  }

  /** Points `room` at the item for reading. Returns false if it is only on disk. */
  locate(item: number, room: Room): boolean {
    if (this.#chunks === null) return false;
    const start = this.start(item);
    const chunk = chunkAt(this.#chunks, start);
    room.bytes = chunk.bytes;
    room.at = start - chunk.base;
    return true;
  }

  /** The item must be live. */
  retain(item: number): void {
    this.#retained[item >>> 3]! |= 1 << (item & 7);
  }

  /** Marks the item as dead. */
  free(item: number): void {
    this.#dead[item >>> 3]! |= 1 << (item & 7);
    this.#retained[item >>> 3]! &= ~(1 << (item & 7));
    this.#live -= this.size(item);
  }

  /** Marks the item as live. */
  revive(item: number): void {
    this.#dead[item >>> 3]! &= ~(1 << (item & 7));
    this.#live += this.size(item);
  }

  /** Makes the file immutable. */
  seal(): void {
    this.skipped = this.dead;
    for (let item = 0; item < this.#count; item++) if (!this.isLive(item)) this.#skippedItems++;
    this.#bytes = this.#live;
  }

  /** Releases the memory. The file must be on disk. */
  release(): void {
    for (const chunk of this.#chunks!) if (chunk.readers === 0) keepSpare(chunk);
    this.#chunks = null;
    // Items that were not written take no room there.
    this.#ends = this.stored!.ends;
  }

  /** `whole`: the items will be read, not only their sizes. Without `hasMetadata`, metadata items count as dead. */
  extract(whole: boolean, hasMetadata = false): Extract {
    let chunks = whole ? [...this.#chunks!] : [];
    for (const chunk of chunks) chunk.readers++;
    const ends = this.#ends;
    const { dead } = this;
    const retained = this.#retained.slice(0, dead.length);
    for (let at = 0; at < dead.length; at++) {
      dead[at]! |= retained[at]! | (hasMetadata ? 0 : this.#metadata[at]!);
    }
    return {
      file: this,
      count: this.#count,
      dead,
      retained,
      size: (item) => ends[item]! - (item === 0 ? 0 : ends[item - 1]!),
      locate(item, room) {
        const start = item === 0 ? 0 : ends[item - 1]!;
        const chunk = chunkAt(chunks, start);
        room.bytes = chunk.bytes;
        room.at = start - chunk.base;
      },
      close: () => {
        for (const chunk of chunks) if (--chunk.readers === 0 && this.#chunks === null) keepSpare(chunk);
        chunks = [];
      },
    };
  }

  #room(size: number): Chunk {
    const last = this.#chunks!.at(-1);
    if (last !== undefined && last.bytes.byteLength - last.used >= size) return last;
    const usual = last === undefined
      ? firstChunkBytes
      : Math.min(chunkBytesMax, Math.max(firstChunkBytes, 2 * last.bytes.byteLength));
    const base = last === undefined ? 0 : last.base + last.used;
    const bytes = Math.max(size, usual);
    const again = bytes === chunkBytesMax ? spare.pop() : undefined;
    const chunk = { bytes: again ?? new Uint8Array(bytes), base, used: 0, readers: 0 };
    this.#chunks!.push(chunk);
    return chunk;
  }
}

function keepSpare({ bytes }: Chunk): void {
  if (bytes.byteLength === chunkBytesMax && spare.length < spareMax) spare.push(bytes);
}

function chunkAt(chunks: readonly Chunk[], start: number): Chunk {
  let low = 0;
  let high = chunks.length - 1;
  while (low < high) {
    const middle = (low + high + 1) >>> 1;
    if (chunks[middle]!.base <= start) low = middle;
    else high = middle - 1;
  }
  return chunks[low]!;
}

function longer<A extends Uint32Array | Uint8Array>(from: A, to: A): A {
  to.set(from);
  return to;
}
