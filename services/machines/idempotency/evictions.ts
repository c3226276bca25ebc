/**
 * The checkpoint section of what a replica has evicted from its idempotency records, and how long ago.
 * Only `resends` and `adoptedResends` are replicated state.
 *
 *   size u32 · tables u16 · each: group u16 · own · resends
 *   · has adoptedResends u8 · adoptedResends · gaps u16 · each gap · samples u16 · each sample
 *
 * A major is stored plus 1, as u53. A gap or a sample is a major and its age in milliseconds, u53.
 */
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { Reader, readU32, Writer } from "../../memory/bytes.ts";
import type { State } from "../machine.ts";
import { corrupt, type Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import type { Gap } from "./horizon.ts";

export interface Evictions {
  /** The greatest majors that have left each group's own table, and its table of resends; −1 for none. */
  readonly tables: readonly { readonly group: GroupId; readonly own: number; readonly resends: number }[];
  /** See `AdoptedRecords.resendsEvictedUpTo`. */
  readonly adoptedResends: number | null;
  /** Of the adopted records. */
  readonly gaps: readonly Gap[];
  /** See `Progress.samples`. */
  readonly samples: readonly Gap[];
}

const numberBytes = 7;

export class EvictionsSection implements State {
  readonly #holder: { evictions: Evictions };

  constructor(holder: { evictions: Evictions }) {
    this.#holder = holder;
  }

  /** Checkpoints before 0.5.0 omit the section. The tables then assume what their records allow. */
  clear(): void {
    MARK: mark?.("idempotency: a checkpoint omits the evictions");
  }

  snapshot(): Items {
    let bytes: Uint8Array | null = encodeEvictions(this.#holder.evictions);
    return {
      next: () => bytes?.length ?? 0,
      write(writer: Writer): void {
        writer.bytes(bytes!);
        bytes = null;
      },
      close: () => bytes = null,
    };
  }

  /** It must finish after the tables. */
  restore(): Loader {
    let evictions: Evictions;
    return {
      measure: (bytes, at, end) => 4 + (end - at < 4 ? 0 : readU32(bytes, at)),
      take(bytes, at, end): boolean {
        evictions = readEvictions(new Reader().reset(bytes, at + 4, end));
        return false;
      },
      finish: () => this.#holder.evictions = evictions,
    };
  }
}

function encodeEvictions({ tables, adoptedResends, gaps, samples }: Evictions): Uint8Array {
  const size = 7 + 2 * tables.length + numberBytes * (1 + 2 * (tables.length + gaps.length + samples.length));
  const writer = new Writer(4 + size).u32(size).u16(tables.length);
  for (const { group, own, resends } of tables) writer.u16(group).u53(own + 1).u53(resends + 1);
  writer.u8(Number(adoptedResends !== null)).u53((adoptedResends ?? -1) + 1);
  for (const list of [gaps, samples]) {
    writer.u16(list.length);
    for (const { major, olderMs } of list) writer.u53(major + 1).u53(olderMs);
  }
  return writer.out;
}

function readEvictions(reader: Reader): Evictions {
  const major = (): number => reader.u53() - 1;
  const list = <T>(read: () => T): T[] => Array.from({ length: reader.u16() }, read);
  const aged = (): Gap => ({ major: major(), olderMs: reader.u53() });
  const tables = list(() => ({ group: reader.u16(), own: major(), resends: major() }));
  const [hasAdopted, adopted] = [reader.u8() === 1, major()];
  const [gaps, samples] = [list(aged), list(aged)];
  if (!reader.done) throw corrupt("its evicted idempotency records are invalid");
  return { tables, adoptedResends: hasAdopted ? adopted : null, gaps, samples };
}
