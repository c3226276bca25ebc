/** Files are zero-filled in small steps while the journal is written, and at full speed when anything waits for them. */
import { expect, test } from "bun:test";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runtime } from "#runtime";
import type { Clock } from "../../../../edge/runtime.ts";
import { gentleBytes } from "../../../../edge/storage/journal/pace.ts";
import { Space } from "../../../../edge/storage/journal/space.ts";

const fileBytes = 4 << 20;

/** Makes a file on a real disk, while the journal grows by `stepBytes` during each write. Returns the sizes of the writes. */
async function steps(stepBytes: number, meanwhile: (space: Space) => void = () => {}): Promise<number[]> {
  const directory = await mkdtemp(join(tmpdir(), "carillon-pace-"));
  const disk = await runtime.openDisk(directory);
  const offsets: number[] = [];
  let journalBytes = 0;
  const wakeAt: Clock["wakeAt"] = (_, wake) => (queueMicrotask(wake), () => {});
  const space = new Space({
    disk: {
      ...disk,
      preallocate: (file, bytes, pace) =>
        disk.preallocate(file, bytes, (filled) => {
          if (file === "first" && offsets.push(filled) === 3) meanwhile(space);
          journalBytes += stepBytes;
          return pace!(filled);
        }),
    },
    clock: { now: () => runtime.clock.now(), wakeAt } as Clock,
    reserveBytes: 0,
    pieceBytes: fileBytes,
    journalBytes: () => journalBytes,
    onSpace: () => {},
    onFailure: expect.unreachable,
  });
  try {
    await space.make("first", fileBytes);
    await space.close();
    expect(await disk.read("first", 0, fileBytes + 1)).toEqual(new Uint8Array(fileBytes));
    return offsets.map((offset, at) => (offsets[at + 1] ?? fileBytes) - offset);
  } finally {
    await rm(directory, { recursive: true });
  }
}

test("beside a slow journal, a file is filled in small writes", async () => {
  expect((await steps(4_096)).slice(1)).toEqual(Array(24).fill(gentleBytes));
});

test("beside an idle journal, or one that would overtake it, a file is filled at full speed", async () => {
  for (const stepBytes of [0, 512 << 10]) expect(await steps(stepBytes)).toEqual(Array(4).fill(1 << 20));
});

test("a file is filled at full speed once another step waits, or the journal closes", async () => {
  for (const act of ["releaseReserve", "close"] as const) {
    expect(await steps(4_096, (space) => void space[act]())).toEqual(
      [1 << 20, gentleBytes, 1 << 20, 1 << 20, (1 << 20) - gentleBytes],
    );
  }
});
