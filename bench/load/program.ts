/** Runs a file of `programs` in a process of its own. It writes a line when it is ready, and a line of JSON for each that it reads. */
import { spawn } from "node:child_process";
import { join } from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";

export interface Program extends Disposable {
  readonly pid: number;
  ask(request: unknown): Promise<unknown>;
}

export async function startProgram(
  name: string,
  runtime: "node" | "bun",
  args: readonly string[],
): Promise<Program> {
  const source = join(import.meta.dirname!, `../programs/${name}.ts`);
  const [command, file] = runtime === "node" ? ["node", await bundled(source)] : [process.execPath, source];
  const child = spawn(command, [file, ...args], { stdio: ["pipe", "pipe", "inherit"] });
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const next = async (): Promise<unknown> => {
    const { done, value } = await lines.next();
    if (done) throw new Error(`Cannot measure ${args[0]}: its ${name} has exited`);
    return JSON.parse(value);
  };
  await next();
  return {
    pid: child.pid!,
    ask(request) {
      child.stdin.write(`${JSON.stringify(request)}\n`);
      return next();
    },
    [Symbol.dispose]: () => void child.stdin.end(),
  };
}

/** Node runs a bundle, as users of the package do. It is stored in the checkout, where it finds the other systems' clients. */
async function bundled(source: string): Promise<string> {
  const outdir = join(import.meta.dirname!, "../../dist/bench");
  const { outputs } = await Bun.build({
    entrypoints: [source],
    outdir,
    target: "node",
    external: ["etcd3", "nats"],
  });
  return outputs[0]!.path;
}
