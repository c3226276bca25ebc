/**
 * Plans compaction: chooses the full files to rewrite, and groups them so that the live items of each group fit into
 * one new file. The choice depends only on the commands, like the files themselves.
 */
import type { DataFile } from "./data_file.ts";

/** The input for one new file: the items of each file that were live when the job was planned. */
export interface Job {
  readonly files: readonly { readonly file: DataFile; readonly dead: Uint8Array }[];
  /** For an erasure: returns what to write instead of an item, with the same head and size. */
  readonly redact?: (item: Uint8Array) => Uint8Array;
}

/**
 * `wasteMax`: the largest tolerated fraction of dead bytes overall. `liveMax`: a file with a larger live fraction is
 * not worth rewriting.
 */
const usual = { wasteMax: 0.25, liveMax: 0.9 };
const onFullDisk = { wasteMax: 0, liveMax: 0.98 };
/** What a skipped item takes in the table, and about as much in memory. Renewals leave files that have little else. */
const skippedItemBytes = 10;

/** Empty files come first, in a job of their own, which needs no disk space. */
export function planCompaction(files: readonly DataFile[], fileBytes: number, isDiskFull = false): Job[] {
  const { wasteMax, liveMax } = isDiskFull ? onFullDisk : usual;
  const all = files.reduce((sum, file) => sum + bytesOf(file), 0);
  let waste = files.reduce((sum, file) => sum + bytesOf(file) - file.liveBytes, 0);
  const livePart = (file: DataFile): number => file.liveBytes === 0 ? 0 : file.liveBytes / bytesOf(file);
  const emptiest = [...files].sort((a, b) => livePart(a) - livePart(b));
  const jobs: Job[] = [];
  let chosen: DataFile[] = [];
  let live = 0;
  const end = (): void => {
    if (chosen.length > 0) jobs.push({ files: chosen.map((file) => ({ file, dead: file.dead })) });
    chosen = [];
    live = 0;
  };
  for (const file of emptiest) {
    const isEmpty = file.liveBytes === 0;
    if (!isEmpty && (waste <= all * wasteMax || file.liveBytes > liveMax * bytesOf(file))) break;
    if (live + file.liveBytes > fileBytes || live === 0 && !isEmpty) end();
    chosen.push(file);
    live += file.liveBytes;
    waste -= bytesOf(file) - file.liveBytes;
  }
  end();
  return jobs;
}

function bytesOf({ bytes, skippedItems }: DataFile): number {
  return bytes + skippedItems * skippedItemBytes;
}
