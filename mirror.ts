/**
 * Mirrors: a copy of a key range in your own sink. They need only the public interface, so they run wherever the client does.
 *
 * ```ts
 * import { type Entry, open } from "@carillon/carillon/client";
 * import { mirror } from "@carillon/carillon/mirror";
 *
 * const flags = new Map<string, Entry>();
 * await mirror(await open("http://localhost:4100"), { prefix: "flags/" }, flags).ready;
 * console.log(flags.get("flags/search")?.text());
 * ```
 *
 * @module
 */
import type { Mirror, MirrorOptions, MirrorSink } from "./edge/mirror/api.ts";
import { RunningMirror } from "./edge/mirror/mirror.ts";
import { globalPlatform, inBrowser, inWorkerd } from "./edge/requests/platform.ts";
import type { Carillon, Entry, WatchRange } from "./services/api.ts";

export { CarillonError } from "./core/errors.ts";
export type {
  Mirror,
  MirrorChange,
  MirrorLoad,
  MirrorOptions,
  MirrorSink,
  MirrorStatus,
  SyncOptions,
} from "./edge/mirror/api.ts";

/**
 * Keeps a copy of a range in `sink`, until it is closed. What the sink has committed always equals the range at some position.
 * The mirror resumes from the sink's cursor, outlasts outages, and loads the range again if it needs history that is gone. It
 * needs only the right to read the range. Throws `bad-request` for an invalid argument.
 */
export function mirror(
  carillon: Pick<Carillon, "kv">,
  range: WatchRange,
  sink: MirrorSink | Map<string, Entry>,
  options: MirrorOptions = {},
): Mirror {
  const host = inWorkerd ? "workers" : inBrowser ? "browser" : "process";
  return new RunningMirror(globalPlatform, carillon, range, sink, options, host);
}
