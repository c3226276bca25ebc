/** Finds out which command level the executable or image of a deployment directory can apply. */
import { currentLevel } from "../../../services/call/levels/command_levels.ts";
import { matchesIn } from "../../runtime/subprocess.ts";
import { isThere, joinPath } from "../../runtime/system.ts";
import { version } from "../../version.ts";
import { imageIn, kustomizedImage } from "./kept_image.ts";

export interface Release {
  /** The path of the executable, or the image. */
  readonly name: string;
  readonly level: number;
  /** Absent if the executable does not show it. */
  readonly version?: string | undefined;
}

/** Returns what `carillon --version` prints in the image; null if it cannot be run. */
export type AskImage = (image: string) => Promise<string | null>;

/** Null if it cannot be determined. */
export async function releaseIn(directory: string, ask: AskImage): Promise<Release | null> {
  const image = await kustomizedImage(directory) ?? await imageIn(directory);
  if (image !== null) return await releaseOfImage(image, ask);
  const path = joinPath(directory, "carillon");
  if (!await isThere(path)) return null;
  // The executable may be for another system. It contains the keys with which it records its levels (services/call/levels/upgraded.ts).
  const found = await matchesIn(path, /commands\/\d|CARILLON_URL|carillon \d+\.\d+\.\d+(?= \()/g);
  const banner = found.find((text) => text.startsWith("carillon "));
  const levels = found.filter((text) => !text.startsWith("carillon ")).map((text) =>
    Number(text.at(-1)) || 1
  );
  return levels.length === 0 ? null : { name: path, level: Math.max(...levels), version: versionIn(banner) };
}

async function releaseOfImage(image: string, ask: AskImage): Promise<Release | null> {
  const tag = /:v?(\d+\.\d+\.\d+)[^/]*$/.exec(image)?.[1] ?? "";
  // A tag may follow the operator's own numbering, so the image is asked before it is refused.
  const text = tag === version ? tag : await ask(image) ?? tag;
  const level = levelOfVersion(text);
  return level === null ? null : { name: `the image ${image}`, level, version: versionIn(text) };
}

function versionIn(text: string = ""): string | undefined {
  return /\d+\.\d+\.\d+/.exec(text)?.[0];
}

/** Null for a release after this one. */
export function levelOfVersion(text: string): number | null {
  const series = (one: string): string => /^\d+\.\d+(?=\.\d)/m.exec(one)?.[0] ?? "";
  const levels: Readonly<Record<string, number>> = {
    "0.1": 2,
    "0.2": 3,
    "0.3": 4,
    "0.4": 5,
    "0.5": 6,
    [series(version)]: currentLevel,
  };
  return levels[series(text)] ?? null;
}
