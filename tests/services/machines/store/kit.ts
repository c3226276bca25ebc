/** A machine with its data files but no replica, and an in-memory storage for the full files. */
import { runtime } from "#runtime";
import type { Position } from "../../../../core/position.ts";
import { readTable, TableWriter } from "../../../../edge/storage/data/table.ts";
import { Reader } from "../../../../services/memory/bytes.ts";
import {
  CheckpointItems,
  CheckpointLoader,
  machineKind,
  type Table,
} from "../../../../services/machines/checkpoint.ts";
import { headerBytes } from "../../../../services/machines/command.ts";
import type { Machine, State } from "../../../../services/machines/machine.ts";
import { Assembler, corrupt } from "../../../../services/machines/restore.ts";
import { Chunker } from "../../../../services/machines/snapshot.ts";
import type { DataFile } from "../../../../services/machines/store/data_file.ts";
import { DataFiles, type Storage } from "../../../../services/machines/store/data_files.ts";

const hash = (key: Uint8Array, data: Uint8Array): Uint8Array => runtime.cryptography.hmacSha256(key, data);

/** Releases full files immediately, and serves reads asynchronously, as a disk does. */
export class Shelf implements Storage {
  readonly #files = new Map<string, { readonly table: Table; readonly items: readonly Uint8Array[] }>();
  reads = 0;

  keep(file: DataFile): void {
    const writer = new TableWriter();
    const room = { bytes: new Uint8Array(0), at: 0 };
    const items: Uint8Array[] = [];
    for (let item = 0; item < file.count; item++) {
      const isSkipped = (file.skipped![item >>> 3]! & 1 << (item & 7)) !== 0;
      file.locate(item, room);
      const bytes = isSkipped ? null : room.bytes.slice(room.at, room.at + file.size(item));
      writer.add(bytes, runtime.crc32);
      items.push(bytes ?? new Uint8Array(0));
    }
    const table = readTable(writer.finish(runtime.crc32), runtime.crc32, hash);
    this.#files.set(table.id, { table, items });
    file.stored = table;
    file.release();
  }

  read(file: DataFile, item: number): Promise<Uint8Array> {
    this.reads++;
    return Promise.resolve(this.#files.get(file.stored!.id)!.items[item]!);
  }

  items(file: DataFile, from: number, to: number): Promise<readonly Uint8Array[]> {
    return Promise.resolve(this.#files.get(file.stored!.id)!.items.slice(from, to));
  }

  pin(): () => void {
    return () => {};
  }

  table(id: string): Table {
    const file = this.#files.get(id);
    if (file === undefined) throw corrupt("a data file is missing");
    return file.table;
  }

  clear(): void {
    this.#files.clear();
  }
}

export class Holder<M extends Machine & State> {
  readonly machine: M;
  files: DataFiles;
  readonly #shelf: Shelf;
  readonly #service: number;
  readonly #reader = new Reader();

  constructor(service: number, make: (files: DataFiles) => M, shelf: Shelf = new Shelf(), fileBytes = 4_000) {
    this.files = new DataFiles({ fileBytes, checksum: runtime.crc32 });
    this.files.storeIn(shelf);
    this.machine = make(this.files);
    this.#shelf = shelf;
    this.#service = service;
  }

  apply(position: Position, command: Uint8Array, reply = false): object | null {
    const result = this.machine.apply(position, this.#reader.reset(command, headerBytes), reply);
    this.files.settle();
    return result;
  }

  snapshot(position: Position): Chunker {
    return new Chunker(new CheckpointItems(this.#sections, position, this.files));
  }

  /** In pieces of these sizes. */
  restore(position: Position, bytes: Uint8Array, size: () => number = () => bytes.byteLength): void {
    const files = this.files.another();
    const loader = new CheckpointLoader(this.#sections, position, files);
    feed(new Assembler(loader), bytes, size);
    for (const needed of loader.needed) {
      for (const _ of loader.takeFile(needed, this.#shelf.table(needed.id)));
    }
    for (const _ of loader.takeOwn());
    loader.check();
    loader.finish();
    this.files = files;
  }

  get #sections() {
    return [{ kind: machineKind, number: this.#service, state: this.machine }];
  }
}

/** Feeds the bytes in chunks, and checks that nothing is missing. */
export function feed(assembler: Assembler, bytes: Uint8Array, size: () => number): void {
  for (let at = 0; at < bytes.byteLength;) {
    const piece = bytes.slice(at, at + size());
    assembler.add(piece);
    at += piece.byteLength;
    // The caller may reuse a chunk after passing it.
    piece.fill(0xee);
  }
  assembler.check();
}

export function joined(pieces: readonly Uint8Array[]): Uint8Array {
  return new Uint8Array(Buffer.concat(pieces));
}

/** All remaining bytes of the snapshot. */
export function drained(snapshot: Pick<Chunker, "next">, bytesWanted: number): Uint8Array {
  const pieces: Uint8Array[] = [];
  for (let piece = snapshot.next(bytesWanted); piece !== null; piece = snapshot.next(bytesWanted)) {
    pieces.push(piece);
  }
  return joined(pieces);
}
