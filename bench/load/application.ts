/** Runs `programs/application.ts` against a system, in a process of its own. */
import { spawn } from "node:child_process";
import { join } from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";
import type { Ran, Run } from "../programs/application.ts";
import { sum } from "../report/statistics.ts";
import { cpuMeter, switchMeter, type System } from "../systems/processes.ts";

export const applicationRuntimes = ["node", "bun"] as const;

export interface Measured extends Ran {
  /** CPU time for each completed call. */
  readonly clientMicros: number;
  readonly nodesMicros: number;
  /** The context switches of the nodes, for each completed call. */
  readonly switches: number;
}

export interface Application extends Disposable {
  run(run: Run): Promise<Measured>;
}

const source = join(import.meta.dirname!, "../programs/application.ts");

/** Node 20 cannot run TypeScript. The bundle is stored in the checkout, where it finds the other systems' clients. */
async function bundled(): Promise<string> {
  const outdir = join(import.meta.dirname!, "../../dist/bench");
  const { outputs } = await Bun.build({
    entrypoints: [source],
    outdir,
    target: "node",
    external: ["etcd3", "nats"],
  });
  return outputs[0]!.path;
}

/** Resolves once the application has written its 10 000 keys. `library`: a module to use in place of `mod.ts`. */
export async function startApplication(
  system: System,
  runtime: typeof applicationRuntimes[number],
  valueBytes: number,
  library = "",
): Promise<Application> {
  const [command, program] = runtime === "node" ? ["node", await bundled()] : [process.execPath, source];
  const hosts = system.endpoints.map(({ host, port }) => `${host}:${port}`);
  const child = spawn(command, [program, system.name, String(valueBytes), library, ...hosts], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const next = async (): Promise<Ran> => {
    const { done, value } = await lines.next();
    if (done) throw new Error(`Cannot measure ${system.name}: its application has exited`);
    return JSON.parse(value) as Ran;
  };
  await next();
  return {
    async run(run) {
      const [switches, cpu] = [system.pids.map(switchMeter), system.pids.map(cpuMeter)];
      child.stdin.write(`${JSON.stringify(run)}\n`);
      const ran = await next();
      const calls = ran.done * ran.seconds;
      const each = (meters: readonly (() => number)[]): number => sum(meters.map((used) => used())) / calls;
      return {
        ...ran,
        clientMicros: ran.cpuSeconds * 1e6 / calls,
        nodesMicros: each(cpu) * 1e6,
        switches: each(switches),
      };
    },
    [Symbol.dispose]: () => void child.stdin.end(),
  };
}
