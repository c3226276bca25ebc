/** What a command gets from the process that runs it. Tests run commands in their own process, with a simulated one. */
import type { Runtime } from "../runtime.ts";
import { onOutputLost, write } from "../runtime/print.ts";
import {
  columns,
  exit,
  inputChunks,
  isTerminal,
  onHangup,
  onInputEnd,
  onSignals,
} from "../runtime/system.ts";
import { runtime } from "#runtime";

export interface System {
  /** Clock, randomness, data directories and the network. */
  readonly runtime: Runtime;
  readonly write: typeof write;
  readonly onOutputLost: typeof onOutputLost;
  readonly isTerminal: typeof isTerminal;
  readonly columns: typeof columns;
  readonly inputChunks: typeof inputChunks;
  readonly onInputEnd: typeof onInputEnd;
  readonly onSignals: typeof onSignals;
  readonly onHangup: typeof onHangup;
  readonly exit: (code: number) => void;
}

export const ownSystem: System = {
  runtime,
  write,
  onOutputLost,
  isTerminal,
  columns,
  inputChunks,
  onInputEnd,
  onSignals,
  onHangup,
  exit,
};
