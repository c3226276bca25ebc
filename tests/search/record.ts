/** The outcomes that searches have collected for one program, so that a later search runs only the missing seeds. */
import { appendFileSync, mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { keepNewest } from "../harness/cache.ts";
import type { Simulator } from "./target.ts";
import { isUnfinished, type Result } from "./workers.ts";

/** That of a release has about 20 MB. */
export const recordsMax = 10;

export class SeedRecord {
  readonly file: string;

  /** `key` identifies everything that can change an outcome. */
  constructor(folder: string, key: string) {
    this.file = join(folder, `${key}.jsonl`);
    mkdirSync(folder, { recursive: true });
    // This also makes it the newest.
    appendFileSync(this.file, "\n");
    keepNewest(folder, recordsMax);
  }

  /** A single append, so that concurrent searches do not interleave. The newline comes first, to end a torn line. */
  add({ sections: _, ...result }: Result): void {
    appendFileSync(this.file, `\n${JSON.stringify(result)}`);
  }

  /** One result for each seed. A finished run replaces an unfinished one, and nothing replaces a violation. */
  read(simulator: Simulator): Result[] {
    const rank = (result: Result): number => isUnfinished(result) ? 0 : result.failure === null ? 1 : 2;
    const results = readFileSync(this.file, "utf8").split("\n").flatMap(parseLine)
      .filter(({ task }) => task.target.simulator === simulator).sort((a, b) => rank(a) - rank(b));
    return [...new Map(results.map((result) => [result.task.seed, result])).values()];
  }
}

function parseLine(line: string): Result[] {
  try {
    const result = JSON.parse(line);
    return result.task.target ? [result] : [];
  } catch {
    // It is empty, torn or damaged.
    return [];
  }
}
