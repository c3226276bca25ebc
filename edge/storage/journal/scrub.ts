/**
 * Periodically reads the whole journal at a limited rate, to detect damage while other nodes still hold the
 * records.
 */
import type { Millis } from "../../../core/ids.ts";
import type { Clock, Disk, DiskFile } from "../../runtime.ts";
import { type Damage, damageAt } from "./damage.ts";
import type { Crc32 } from "./frame.ts";
import { examine, locationsAfter } from "./retained.ts";
import type { Pipeline } from "./pipeline.ts";
import { type Location, location } from "./locations.ts";
import { segmentName, type Segments } from "./segments.ts";
import { Window } from "./window.ts";

const bytesPerSecondMax = 4 << 20;
const stepBytes = 256 << 10;
/** While the journal is busy, a step takes up to this many times as long. */
const busySteps = 8;

export interface ScrubOptions {
  readonly disk: Disk;
  readonly clock: Clock;
  readonly crc32: Crc32;
  readonly seed: () => number;
  readonly everyMs: Millis;
  readonly segments: () => Segments;
  readonly pipeline: () => Pipeline;
  /** `locations`: candidates for the start of the unreadable record. */
  readonly onDamage: (damage: Damage, locations: readonly Location[]) => void;
}

export class Scrub {
  /** Bytes read so far. */
  bytes = 0;
  readonly #options: ScrubOptions;
  #cancel: () => void = () => {};
  #closed = false;

  constructor(options: ScrubOptions) {
    this.#options = options;
  }

  /** Schedules the next pass. The first is one interval away, because recovery has just read everything. */
  start(): void {
    if (this.#closed) return;
    const { clock, everyMs } = this.#options;
    const began = clock.now().mono;
    this.#cancel = clock.wakeAt(began + everyMs, () => void this.#pass().then(() => this.start()));
  }

  close(): void {
    this.#closed = true;
    this.#cancel();
  }

  async #pass(): Promise<void> {
    const segments = this.#options.segments();
    const { segment: newest, sequence } = this.#options.pipeline().written;
    for (const number of segments.numbers()) {
      if (this.#closed || number > newest) return;
      await this.#segment(
        segments,
        number,
        segments.before(number + 1)?.sequence ?? (number === newest ? sequence : null),
      );
    }
  }

  /** `upTo`: the segment's last frame as of the start of the pass, or null if unknown. */
  async #segment(segments: Segments, number: number, upTo: number | null): Promise<void> {
    const { disk, crc32, seed, onDamage } = this.#options;
    const before = segments.before(number);
    const name = segmentName(number);
    if (before === null) return;
    const notify = (at: number, reason: string, locations: readonly Location[]): void => {
      // A segment that is being deleted is not damaged.
      if (!this.#closed && segments.before(number) !== null) onDamage(damageAt(name, at, reason), locations);
    };
    try {
      const file = await disk.open(name);
      try {
        const size = await disk.size(name);
        const unreadable = (at: number, record: number): void => {
          if (upTo === null || record <= upTo) {
            notify(at, `record ${record} is unreadable`, [...locationsAfter(number, at)]);
          }
        };
        const { chain, end } = await examine(
          new Window(this.#paced(file), size, stepBytes),
          before,
          seed(),
          crc32,
          () => {},
          unreadable,
        );
        if (upTo !== null && chain.sequence < upTo) unreadable(end, chain.sequence + 1);
      } finally {
        await file.close();
      }
    } catch (error) {
      notify(0, (error as Error).message, [location(number, 0)]);
    }
  }

  /** Wraps the file so that its reads are rate-limited. */
  #paced(file: DiskFile): DiskFile {
    return {
      ...file,
      read: async (offset, length, into) => {
        const { clock, pipeline } = this.#options;
        const ms = Math.ceil(Math.max(length, 1) / bytesPerSecondMax * 1_000);
        for (let step = 0; step === 0 || (step < busySteps && pipeline().busy); step++) {
          await new Promise<void>((resolve) => this.#cancel = clock.wakeAt(clock.now().mono + ms, resolve));
        }
        this.bytes += length;
        return await file.read(offset, length, into);
      },
    };
  }
}
