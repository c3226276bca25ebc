/**
 * The configuration group's record of multi-group commands whose participants could not finish them. The first proposal for a
 * command wins, and is kept until all its groups have logged an outcome. It names positions and groups, and no data.
 *
 *   command: count u16 · proposals; or 0 u16 · group u16 · count u16 · the ids whose outcome that group has logged
 *   proposal: id · service u8 · outcome u8 (0 abort, 1 commit, 2 void) · groups u16 · each u16
 *   checkpoint: for each record its size u32, and the proposal with the groups that remain; ends with a size of 0
 */
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, type Position } from "../../core/position.ts";
import { Reader, readU32, Writer } from "../memory/bytes.ts";
import { headerBytes } from "./command.ts";
import { badRequest, type Machine } from "./machine.ts";
import {
  endings,
  groupsBytes,
  idBytes,
  readGroups,
  readId,
  readList,
  writeGroups,
  writeId,
} from "./parking/command.ts";
import { type CommandId, nameOf } from "./parking/parked.ts";
import { digestOf, sizedItems } from "./parking/snapshot.ts";
import type { Ending } from "./parking/stage.ts";
import { corrupt, type Loader } from "./restore.ts";
import type { Items } from "./snapshot.ts";

export interface Arbitrated extends CommandId {
  readonly service: number;
  readonly ending: Ending;
  /** In a record, those that may not have logged an outcome. */
  readonly participants: readonly GroupId[];
}

export class Arbiter implements Machine {
  /** Called in the middle of a delivery, for each new record. */
  onRecord: (record: Arbitrated) => void = () => {};
  records: Map<string, Arbitrated> = new Map();
  readonly #recoveredAt: () => Position;

  /** `recoveredAt`: the position of the group's last recovery. */
  constructor(recoveredAt: () => Position) {
    this.#recoveredAt = recoveredAt;
  }

  get isBlank(): boolean {
    return this.records.size === 0;
  }

  /** False if a recovery may have lost the command's record, which a second one could contradict. */
  accepts({ position }: CommandId): boolean {
    return comparePositions(position, this.#recoveredAt()) > 0;
  }

  apply(_position: Position, reader: Reader): object | null {
    const proposals = readList(reader, reader.u16(), () => readProposal(reader));
    if (proposals.length === 0) return this.#forget(reader);
    if (!reader.done) return badRequest;
    for (const proposal of proposals) {
      const name = nameOf(proposal);
      if (this.records.has(name) || !this.accepts(proposal)) continue;
      this.records.set(name, proposal);
      this.onRecord(proposal);
    }
    return null;
  }

  snapshot(): Items {
    return sizedItems(
      Array.from(this.records.values(), (one) => [sizeOf(one), (writer) => writeProposal(writer, one)]),
    );
  }

  restore(): Loader {
    const records = new Map<string, Arbitrated>();
    const reader = new Reader();
    return {
      measure: (bytes, at, end) => end - at < 4 ? 4 : 4 + readU32(bytes, at),
      take(bytes, at, end) {
        if (end - at === 4) return false;
        const record = readProposal(reader.reset(bytes, at + 4, end));
        if (!reader.done) throw corrupt("an arbitrated command is invalid");
        records.set(nameOf(record), record);
        return true;
      },
      finish: () => {
        this.records = records;
        for (const record of records.values()) this.onRecord(record);
      },
    };
  }

  clear(): void {
    this.records = new Map();
  }

  digest(): string {
    return digestOf(this.snapshot());
  }

  #forget(reader: Reader): object | null {
    const group = reader.u16();
    const names = readList(reader, reader.u16(), () => nameOf(readId(reader)));
    if (!reader.done) return badRequest;
    for (const name of names) {
      const record = this.records.get(name);
      const participants = record?.participants.filter((other) => other !== group) ?? [];
      if (participants.length === 0) this.records.delete(name);
      else this.records.set(name, { ...record!, participants });
    }
    return null;
  }
}

/** This and the next leave room for the header in front. */
export function encodeProposals(proposals: readonly Arbitrated[]): Uint8Array {
  const writer = new Writer(proposals.reduce((sum, one) => sum + sizeOf(one), headerBytes + 2));
  writer.at = headerBytes;
  return proposals.reduce(writeProposal, writer.u16(proposals.length)).out;
}

export function encodeLogged(group: GroupId, commands: readonly CommandId[]): Uint8Array {
  const writer = new Writer(headerBytes + 6 + commands.length * idBytes);
  writer.at = headerBytes;
  return commands.reduce(writeId, writer.u16(0).u16(group).u16(commands.length)).out;
}

function sizeOf({ participants }: Arbitrated): number {
  return idBytes + 2 + groupsBytes(participants);
}

function writeProposal(writer: Writer, proposal: Arbitrated): Writer {
  const { service, ending, participants } = proposal;
  return writeGroups(writeId(writer, proposal).u8(service).u8(endings.indexOf(ending)), participants);
}

function readProposal(reader: Reader): Arbitrated {
  const [id, service, ending] = [readId(reader), reader.u8(), endings[reader.u8()]];
  if (ending === undefined) reader.fail();
  return { ...id, service, ending: ending!, participants: readGroups(reader) };
}
