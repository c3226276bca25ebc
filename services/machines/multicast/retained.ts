/**
 * The newest messages of a group, for listeners whose position has been trimmed from the journal (docs/design/services.md).
 * They are retained items of the data files, like the history, and are not replicated state. Duplicates and aborted
 * messages are never added.
 *
 * Each message is an item of its own, so an erasure can remove a moved value and keep a message that shared its journal entry. In
 * the checkpoint itself, all messages would stay in memory and be written again each time.
 *
 *   item head: service u8 · position 10 bytes          item body: that of the command
 *   checkpoint section: evicted up to 10 bytes · messages u32
 *   if 2^31 is added to `messages`: · quiet spans u16 · two positions for each
 */
import { comparePositions, latest, type Position, start } from "../../../core/position.ts";
import { positionBytes, Reader, Writer } from "../../memory/bytes.ts";
import { multicastService } from "../command.ts";
import type { State } from "../machine.ts";
import type { RetainedLoader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import type { DataFile } from "../store/data_file.ts";
import type { DataFiles } from "../store/data_files.ts";
import { type Message, parseMessage } from "./command.ts";
import { QuietSpans, type Span } from "./quiet_spans.ts";

export interface RetainedLimits {
  readonly retainedMessages: number;
  readonly retainedMessageBytes: number;
}

export interface Retained {
  readonly position: Position;
  address: number;
}

const headBytes = 1 + positionBytes;
const bodyAt = 2 + headBytes;
const sectionBytes = positionBytes + 4;
const hasSpans = 2 ** 31;

function sizeWith(spans: number): number {
  return sectionBytes + 2 + spans * 2 * positionBytes;
}

export class RetainedMessages implements State {
  readonly #quiet = new QuietSpans();
  readonly #limits: RetainedLimits;
  readonly #writer = new Writer(0);
  #files: DataFiles;
  /** Ascending, starting at `#oldest`. */
  #messages: Retained[] = [];
  #oldest = 0;
  /** Of the bodies. */
  #bytes = 0;
  #evictedUpTo: Position = start;

  constructor(files: DataFiles, limits: RetainedLimits) {
    this.#limits = limits;
    this.#files = files;
    this.#replace(files, [], start);
  }

  /** Every message after this position is retained, once the replica has executed it. */
  get evictedUpTo(): Position {
    return this.#evictedUpTo;
  }

  /** Whether a message after the first position, and up to the second, may have been evicted. */
  mayLack(after: Position, upTo: Position): boolean {
    return comparePositions(after, this.#evictedUpTo) < 0 && !this.#quiet.has(after, upTo);
  }

  /** Positions ascend, except those of messages that were parked. */
  add(position: Position, body: Uint8Array): void {
    const files = this.#files;
    // File boundaries must not depend on what a node retains.
    if (comparePositions(position, this.#evictedUpTo) <= 0) {
      this.#quiet.remove(position);
      return files.announce(bodyAt + body.byteLength);
    }
    const address = files.add(bodyAt + body.byteLength);
    this.#writer.reset(files.bytes, files.at).u16(headBytes).u8(multicastService).position(position).bytes(
      body,
    );
    files.retain(address);
    const isLate = comparePositions(this.#messages.at(-1)?.position ?? start, position) > 0;
    if (isLate) this.#messages.splice(this.#indexAfter(position), 0, { position, address });
    else this.#messages.push({ position, address });
    this.#bytes += body.byteLength;
    this.shrink(this.#limits.retainedMessageBytes);
  }

  /** Evicts the oldest messages that exceed this size. */
  shrink(bytesMax: number): void {
    while (this.#bytes > bytesMax || this.#count > this.#limits.retainedMessages) this.#evict();
  }

  firstAfter(position: Position): Retained | undefined {
    return this.#messages[this.#indexAfter(position)];
  }

  has(position: Position): boolean {
    const index = this.#indexAfter(position) - 1;
    return index >= this.#oldest && comparePositions(this.#messages[index]!.position, position) === 0;
  }

  /** Returns a copy of a message that `firstAfter` has just found. If it is damaged, it is evicted and the read rejects. */
  read(message: Retained): Message | Promise<Message> {
    const files = this.#files;
    const address = files.follow(message.address);
    const size = files.size(address);
    const parse = (bytes: Uint8Array, at = 0): Message =>
      parseMessage(new Reader().reset(bytes, at + bodyAt, at + size))!;
    if (files.locate(address)) return parse(files.bytes, files.at);
    const item = files.read(address);
    return item instanceof Promise ? item.then(parse) : parse(item);
  }

  snapshot(): Items {
    const [evictedUpTo, count] = [this.#evictedUpTo, this.#count];
    const spans = [...this.#quiet.all];
    let size = spans.length > 0 ? sizeWith(spans.length) : sectionBytes;
    return {
      next: () => size,
      write(writer: Writer): void {
        writer.position(evictedUpTo);
        if (spans.length === 0) writer.u32(count);
        else writer.u32(count + hasSpans).u16(spans.length);
        for (const [after, before] of spans) writer.position(after).position(before);
        size = 0;
      },
      close: () => size = 0,
    };
  }

  restore(position: Position, files: DataFiles): RetainedLoader {
    const messages: Retained[] = [];
    const spans: Span[] = [];
    let [evictedUpTo, count] = [start, 0];
    return {
      measure(bytes: Uint8Array, at: number, end: number): number {
        if (end - at < sectionBytes) return sectionBytes;
        const reader = new Reader().reset(bytes, at + positionBytes, end);
        if (reader.u32() < hasSpans) return sectionBytes;
        return sizeWith(end - at < sizeWith(0) ? 0 : reader.u16());
      },
      take(bytes: Uint8Array, at: number, end: number): boolean {
        const reader = new Reader().reset(bytes, at, end);
        [evictedUpTo, count] = [reader.position(), reader.u32()];
        for (let left = count < hasSpans ? 0 : reader.u16(); left > 0; left--) {
          spans.push([reader.position(), reader.position()]);
        }
        count %= hasSpans;
        return false;
      },
      takeRetained(head: Reader, address: number): void {
        head.skip(1);
        messages.push({ position: head.position(), address });
      },
      finish: () => {
        this.#replace(files, messages.sort((a, b) => comparePositions(a.position, b.position)), evictedUpTo);
        if (messages.length !== count) {
          // A data file is lost, and it is unknown which messages it had.
          this.shrink(0);
          this.#evictedUpTo = position;
        }
        this.#quiet.all = spans;
      },
    };
  }

  /** A checkpoint without this section does not tell which messages preceded it. */
  clear(position: Position, files: DataFiles): void {
    this.#replace(files, [], position);
    this.#quiet.all = [];
  }

  get #count(): number {
    return this.#messages.length - this.#oldest;
  }

  #indexAfter(position: Position): number {
    let [low, high] = [this.#oldest, this.#messages.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (comparePositions(this.#messages[middle]!.position, position) <= 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  #evict(): void {
    const { position, address } = this.#messages[this.#oldest++]!;
    const present = this.#files.follow(address);
    this.#bytes -= this.#files.size(present) - bodyAt;
    this.#files.free(present);
    this.#quiet.add([this.#evictedUpTo, position]);
    this.#evictedUpTo = latest(this.#evictedUpTo, position);
    if (this.#oldest * 2 <= this.#messages.length) return;
    this.#messages = this.#messages.slice(this.#oldest);
    this.#oldest = 0;
  }

  #replace(files: DataFiles, messages: Retained[], evictedUpTo: Position): void {
    this.#files.keepers.delete(multicastService);
    [this.#files, this.#messages, this.#oldest, this.#evictedUpTo] = [files, messages, 0, evictedUpTo];
    this.#bytes = messages.reduce((sum, { address }) => sum + files.size(address) - bodyAt, 0);
    files.keepers.set(multicastService, {
      leave: (file) => this.#leave(file),
      lose: (address) => this.#lose(address),
    });
  }

  #leave(file: DataFile): void {
    const files = this.#files;
    for (const message of this.#messages.slice(this.#oldest)) {
      if (files.fileOf(message.address) === file) message.address = files.follow(message.address);
    }
  }

  #lose(address: number): void {
    const index = this.#messages.slice(this.#oldest).findIndex((message) =>
      this.#files.follow(message.address) === address
    );
    for (let left = index; left >= 0; left--) this.#evict();
  }
}
