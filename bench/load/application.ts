/** Runs `programs/application.ts` against a system, in a process of its own. */
import type { Ran, Run } from "../programs/application.ts";
import { sum } from "../report/statistics.ts";
import { cpuMeter, switchMeter, type System } from "../systems/processes.ts";
import { startProgram } from "./program.ts";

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

/** Resolves once the application has written its 10 000 keys. `library`: a module to use in place of `mod.ts`, or ZooKeeper's client. */
export async function startApplication(
  system: System,
  runtime: typeof applicationRuntimes[number],
  valueBytes: number,
  library = "",
): Promise<Application> {
  const hosts = system.endpoints.map(({ host, port }) => `${host}:${port}`);
  const program = await startProgram("application", runtime, [
    system.name,
    String(valueBytes),
    library,
    ...hosts,
  ]);
  return {
    async run(run) {
      const [switches, cpu] = [system.pids.map(switchMeter), system.pids.map(cpuMeter)];
      const ran = await program.ask(run) as Ran;
      const calls = ran.done * ran.seconds;
      const each = (meters: readonly (() => number)[]): number => sum(meters.map((used) => used())) / calls;
      return {
        ...ran,
        clientMicros: ran.cpuSeconds * 1e6 / calls,
        nodesMicros: each(cpu) * 1e6,
        switches: each(switches),
      };
    },
    [Symbol.dispose]: () => program[Symbol.dispose](),
  };
}
