/** Keeps key moves from passing a step. Their groups must have one replica each, since several could resume at different positions. */
import { spyOn } from "bun:test";
import { MoveSteps } from "../../services/machines/kv/move_steps.ts";
import { until } from "./until.ts";

export interface Stall extends Disposable {
  /** Resolves when a move has got to the step. */
  reached(): Promise<unknown>;
  end(): void;
}

export function stallMovesAt(step: number): Stall {
  const { apply } = MoveSteps.prototype;
  const spy = spyOn(MoveSteps.prototype, "apply").mockImplementation(function (this: MoveSteps, ...args) {
    return args[0] === step ? { kind: "early" } : apply.apply(this, args);
  });
  const end = (): void => spy.mockRestore();
  return {
    reached: () => until("a move is stalled", () => spy.mock.calls.some(([op]) => op === step)),
    end,
    [Symbol.dispose]: end,
  };
}
