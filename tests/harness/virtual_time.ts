/** Runs tests in a simulation (simulation/simulation.ts), where waiting costs nothing and no node is ever slow. */
import { afterAll, beforeAll } from "bun:test";
import { Simulation, type SimulationOptions } from "./simulation/simulation.ts";
import { testedBinary } from "./tested_binary.ts";

/**
 * For all tests of the file. Call it before other hooks are registered. Assert nothing in `afterAll`: after a hook has
 * thrown, Bun skips the others, and the next files of the process would run in this simulation.
 */
export function onVirtualTime(options: SimulationOptions = {}): void {
  let simulation: Simulation;
  beforeAll(() => void (simulation = new Simulation(options)));
  // Hooks run in the order of their registration, and the others still need the simulation.
  queueMicrotask(() => afterAll(() => simulation[Symbol.dispose]()));
}

/** The same, except with TEST_BINARY: then these tests run that executable, with real sockets and in real time. */
export function onVirtualTimeUnlessBinary(options: SimulationOptions = {}): void {
  if (testedBinary === undefined) onVirtualTime(options);
}

/** Wraps the body of a test that needs real sockets, signals or processes. It cannot reach what is simulated. */
export function inRealTime<A extends unknown[]>(
  body: (...args: A) => unknown,
): (...args: A) => Promise<void> {
  return async (...args) => void await (Simulation.current?.outside(() => body(...args)) ?? body(...args));
}
