/** Runs the checkout's Deno, whose formatter and `deno doc` the generators use. */
import { fileURLToPath } from "node:url";

export const root: string = fileURLToPath(new URL("..", import.meta.url));

/** Resolves to its standard output. */
export async function deno(args: readonly string[], input = ""): Promise<string> {
  const child = Bun.spawn([Bun.which("deno", { PATH: `${root}node_modules/.bin` }) ?? "deno", ...args], {
    cwd: root,
    stdin: new Blob([input]),
    stderr: "pipe",
  });
  const [output, errors, code] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
    child.exited,
  ]);
  if (code !== 0) {
    throw new Error(`Cannot run deno ${args[0]}: it exited with ${code}\n${errors.slice(-2_000)}`);
  }
  return output;
}
