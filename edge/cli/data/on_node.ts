/** For data commands that are short enough to be implemented in their row. The client is imported only when one runs. */
import type { Carillon, Erasing, Kv, Value } from "../../../services/api.ts";
import { type Call, type Command, exits } from "../command.ts";
import type { Output } from "../io/output.ts";
import type { DataOptions } from "./options.ts";

export interface Connected {
  readonly call: Call;
  readonly carillon: Carillon & Erasing;
  readonly kv: Kv;
  readonly output: Output;
  /** The parser has checked that the required ones are there. */
  readonly operands: readonly [string, string, string];
  readonly options: DataOptions;
  /** Reads the value that the last operand gives. */
  value(): Promise<Value>;
}

/** The command succeeds unless `work` throws. */
export function onNode(work: (connected: Connected) => Promise<void>): Pick<Command, "client" | "run"> {
  const run = async (call: Call): Promise<number> => {
    const { valueOf, withNode } = await import("../connect.ts");
    const options = (await import("./options.ts")).optionsOf(call);
    const operands = call.operands as Connected["operands"];
    const value = (): Promise<Value> => valueOf(call, operands.at(-1)!);
    await withNode(
      call,
      (carillon) => work({ call, carillon, kv: carillon.kv, output: call.output, operands, options, value }),
    );
    return exits.fine;
  };
  return { client: true, run };
}
