/** Reads the files and pipes that commands take as input, in the encodings and line endings that editors produce. */
import { CarillonError } from "../../../core/errors.ts";
import { reasonOf, reworded } from "../../../core/reasons.ts";
import { fileChunks } from "../../runtime/large_files.ts";
import { descriptorOf } from "../../runtime/pipes.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import { joined, utf8Chunks } from "../../util/text.ts";
import { type Call, UsageError } from "../command.ts";

/** More than the largest key and value need, even if JSON escapes every byte. */
const lineBytesMax = 8 << 20;

/** Reads a file, or standard input for `-`. */
export async function* chunksOf({ command, system }: Call, path: string): AsyncGenerator<Uint8Array> {
  if (path === "-" || descriptorOf(path) === 0) return yield* system.inputChunks();
  try {
    yield* fileChunks(path);
  } catch (error) {
    throw new UsageError(
      `Cannot read "${path}": ${describeSystemError(error)}`,
      `carillon ${command.words.join(" ")} --help`,
    );
  }
}

/** Reads all of a file or of standard input. Calls `refuse` as soon as it exceeds `bytesMax`. */
export async function bytesOf(
  call: Call,
  path: string,
  limit?: { readonly bytesMax: number; refuse(why: string): never },
): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of chunksOf(call, path)) {
    chunks.push(chunk);
    bytes += chunk.byteLength;
    if (limit !== undefined && bytes > limit.bytesMax) {
      limit.refuse(`it is larger than ${limit.bytesMax} bytes`);
    }
  }
  return joined(chunks);
}

export function nameOf(path: string): string {
  return path === "-" ? "standard input" : `"${path}"`;
}

/** Yields UTF-8 lines without their line endings. `name` identifies the input in error messages. */
export async function* linesOf(chunks: AsyncIterable<Uint8Array>, name: string): AsyncGenerator<Uint8Array> {
  let number = 1;
  let pieces: Uint8Array[] = [];
  let bytes = 0;
  try {
    for await (const chunk of utf8Chunks(chunks, name)) {
      let from = 0;
      for (let end = chunk.indexOf(10); end >= 0; end = chunk.indexOf(10, from)) {
        const line = joined([...pieces, chunk.subarray(from, end)]);
        yield line.at(-1) === 13 ? line.subarray(0, -1) : line;
        number++;
        pieces = [];
        bytes = 0;
        from = end + 1;
      }
      pieces.push(chunk.subarray(from));
      bytes += chunk.byteLength - from;
      if (bytes > lineBytesMax) break;
    }
  } catch (error) {
    if (!(error instanceof CarillonError) || reasonOf(error)?.kind !== "bad-encoding") throw error;
    // Text is decoded in chunks, so the invalid bytes may be a few lines further on.
    throw reworded(error, { action: `read ${name} from line ${number} on` });
  }
  if (bytes > lineBytesMax) {
    throw new CarillonError(
      "too-large",
      `Cannot read line ${number} of ${name}: it is longer than ${lineBytesMax} bytes`,
      { facts: { limit: lineBytesMax } },
    );
  }
  if (bytes > 0) yield joined(pieces);
}
