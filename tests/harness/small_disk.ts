/** A runtime whose data directories have little room, like a small file system: files take their size, and no more fits. */
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { runtime } from "#runtime";
import type { Disk, DiskFile, Runtime } from "../../edge/runtime.ts";
import { fullDisk } from "../../edge/runtime/system_errors.ts";

export function smallDisk(room: number): Runtime & { room: number } {
  return withRoom(runtime, room);
}

export function withRoom(base: Runtime, room: number): Runtime & { room: number } {
  const machine = {
    ...base,
    room,
    async openDisk(path: string): Promise<Disk> {
      const disk = await base.openDisk(path);
      const sizes = new Map(readdirSync(path).map((name) => [name, statSync(join(path, name)).size]));
      const usedBytes = (): number => [...sizes.values()].reduce((sum, size) => sum + size, 0);
      const grow = (name: string, bytes: number): Error | null => {
        const more = bytes - (sizes.get(name) ?? 0);
        if (more <= 0) return null;
        if (usedBytes() + more > machine.room) {
          return fullDisk("no space left on device");
        }
        sizes.set(name, bytes);
        return null;
      };
      return {
        ...disk,
        space: () =>
          Promise.resolve({ freeBytes: Math.max(0, machine.room - usedBytes()), totalBytes: machine.room }),
        preallocate(name, bytes) {
          sizes.delete(name);
          const error = grow(name, bytes);
          return error === null ? disk.preallocate(name, bytes) : Promise.reject(error);
        },
        async remove(name) {
          await disk.remove(name);
          sizes.delete(name);
        },
        async rename(name, to) {
          await disk.rename(name, to);
          sizes.set(to, sizes.get(name) ?? 0);
          sizes.delete(name);
        },
        async open(name) {
          const file = await disk.open(name);
          const write: DiskFile["write"] = (offset, bytes, done) => {
            const error = grow(name, offset + bytes.byteLength);
            if (error === null) file.write(offset, bytes, done);
            else base.clock.soon(() => done(error));
          };
          return { ...file, write, writeUncached: write };
        },
      };
    },
  };
  return machine;
}
