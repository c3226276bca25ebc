/** Compiles the small libraries in bench/programs that change a server from outside, through LD_PRELOAD. */
import { mkdtemp } from "node:fs/promises";
import { join } from "node:path";
import { run } from "../../tools/release/run.ts";

export interface Preload {
  readonly library: string;
  /** A path for the file through which the benchmark controls the library. */
  readonly shared: string;
}

/** Compiles into a new directory below `parent`, which the caller removes. `purpose` finishes "Cannot …". */
export async function compilePreload(name: string, parent: string, purpose: string): Promise<Preload> {
  if (Bun.which("cc") === null) {
    throw new Error(`Cannot ${purpose}: there is no C compiler. Install one with \`apt-get install gcc\``);
  }
  const directory = await mkdtemp(join(parent, `${name}-`));
  const library = join(directory, `${name}.so`);
  const source = join(import.meta.dirname!, `../programs/${name}.c`);
  await run(["cc", "-O2", "-shared", "-fPIC", "-o", library, source, "-ldl"]);
  return { library, shared: join(directory, "shared") };
}
