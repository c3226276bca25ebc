/** The record of the release command: one small file for each step and hash of inputs with which it has passed. */
import {
  accessSync,
  constants,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";

export interface Pass {
  readonly seconds: number;
  /** ISO 8601. */
  readonly at: string;
}

export class Passes {
  readonly #folder: string;

  constructor(root: string) {
    this.#folder = join(root, ".checks/release");
  }

  /** Throws if the record cannot be written, or another run has it. Two runs would replace each other's build. */
  lock(): Disposable {
    mkdirSync(this.#folder, { recursive: true });
    accessSync(this.#folder, constants.W_OK);
    try {
      // Linux frees an abstract socket however its process ends.
      const unix = `\0carillon-release-${Bun.hash(this.#folder)}`;
      const listener = Bun.listen({ unix, socket: { data: () => {} } });
      return { [Symbol.dispose]: () => listener.stop() };
    } catch (cause) {
      throw new Error("it is already running in this checkout. Wait for that run, or stop it", { cause });
    }
  }

  /** Null also for a damaged record, so that its step runs again. */
  get(step: string, hash: string): Pass | null {
    try {
      const { seconds, at } = JSON.parse(readFileSync(join(this.#folder, step, hash), "utf8"));
      return typeof seconds === "number" && typeof at === "string" ? { seconds, at } : null;
    } catch {
      return null;
    }
  }

  /** The step's newest pass, with any inputs. */
  latest(step: string): Pass | null {
    const folder = join(this.#folder, step);
    const passes = isFolder(folder) ? readdirSync(folder).flatMap((hash) => this.get(step, hash) ?? []) : [];
    return passes.sort((a, b) => b.at.localeCompare(a.at))[0] ?? null;
  }

  add(step: string, hash: string, seconds: number): void {
    const pass: Pass = { seconds, at: new Date().toISOString() };
    const folder = join(this.#folder, step);
    if (!isFolder(folder)) rmSync(folder, { force: true });
    mkdirSync(folder, { recursive: true });
    writeFileSync(join(folder, hash), `${JSON.stringify(pass)}\n`);
  }

  remove(step: string, hash: string): void {
    const folder = join(this.#folder, step);
    if (isFolder(folder)) rmSync(join(folder, hash), { force: true });
  }
}

function isFolder(path: string): boolean {
  return existsSync(path) && statSync(path).isDirectory();
}
